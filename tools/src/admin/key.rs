//! Command-line options that locate the admin key.

use std::path::PathBuf;

use clap::Args;

use crate::exit::Failure;

/// Location of the admin key.
#[derive(Args, Clone, Debug, Default)]
pub struct AdminArgs {
    /// Server data directory that contains the admin key
    #[arg(long, value_name = "D", env = "SKEIN_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Admin key file
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    pub admin_key: Option<PathBuf>,
}

impl AdminArgs {
    /// Whether either option was given.
    pub fn is_given(&self) -> bool {
        self.data_dir.is_some() || self.admin_key.is_some()
    }

    /// Returns the path of the key file.
    pub fn key_file(&self) -> Result<PathBuf, Failure> {
        match (&self.admin_key, &self.data_dir) {
            (Some(file), _) => Ok(file.clone()),
            (None, Some(dir)) => Ok(dir.join("keys/admin.pem")),
            (None, None) => {
                let what = "this needs the server's admin key: give --data-dir D or --admin-key FILE".into();
                Err(Failure::Usage(what))
            }
        }
    }
}
