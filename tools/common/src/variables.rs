//! Decides which environment variables may set command-line options and configuration keys.
//!
//! Invariant: a valid command line never fails because an environment variable is empty or conflicts with a flag.

use clap::{Arg, Command};
use gateway::config::Sources;

/// Returns the environment variables, without any `SKEIN_*` variable that matches no configuration key, and warnings
/// about the omitted variables.
pub fn environment() -> (Vec<(String, String)>, Vec<String>) {
    let variables =
        std::env::vars_os().filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)));
    let mut sources = Sources { environment: variables.collect(), ..Sources::default() };
    let warnings = sources.drop_unknown_variables();
    (sources.environment, warnings)
}

/// Makes the command's options ignore environment variables that are empty or conflict with a flag.
pub fn with_unusable_env_ignored(command: Command) -> Command {
    let has_admin_key = std::env::args_os()
        .any(|word| word.to_str().is_some_and(|word| word == "--admin-key" || word.starts_with("--admin-key=")));
    ignore_unusable_env_vars(command, has_admin_key)
}

fn ignore_unusable_env_vars(command: Command, has_admin_key: bool) -> Command {
    // Ignore SKEIN_DATA_DIR if an admin key is given. Containers set that variable for the server, and `--data-dir`
    // conflicts with `--admin-key`.
    let is_overridden = |option: &Arg| has_admin_key && option.get_id() == "data_dir";
    // Kubernetes manifests and Compose files pass an unset variable as an empty string, so treat empty as unset.
    let is_empty = |option: &Arg| option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    command
        .mut_args(|option| if is_empty(&option) || is_overridden(&option) { option.env(None) } else { option })
        .mut_subcommands(|command| ignore_unusable_env_vars(command, has_admin_key))
}
