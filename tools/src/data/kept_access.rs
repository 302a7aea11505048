//! The options with which a restore or a recovery keeps the access that it would otherwise end.

use clap::Args as ClapArgs;
use sequencer::restore::access::KeptAccess;

/// The options that choose a [`KeptAccess`].
#[derive(ClapArgs, Clone, Copy, Default, PartialEq)]
pub struct KeptAccessArgs {
    /// Keep all sessions, tokens and keys, as for a planned move; those that were ended since the backup work again
    #[arg(long)]
    keep_sessions: bool,
    /// Keep only the service keys, invite links, and the keys and webhooks of bots; those that were revoked since the backup work again
    #[arg(long, conflicts_with = "keep_sessions")]
    keep_keys: bool,
}

impl KeptAccessArgs {
    /// The operator's choice.
    pub fn kept(self) -> KeptAccess {
        match (self.keep_sessions, self.keep_keys) {
            (true, _) => KeptAccess::Everything,
            (false, true) => KeptAccess::Keys,
            (false, false) => KeptAccess::Nothing,
        }
    }
}

/// The option that chooses `kept`, after a space.
pub fn option_for(kept: KeptAccess) -> &'static str {
    match kept {
        KeptAccess::Nothing => "",
        KeptAccess::Keys => " --keep-keys",
        KeptAccess::Everything => " --keep-sessions",
    }
}

/// Tells the operator which access has ended.
pub fn report(kept: KeptAccess) {
    match kept {
        KeptAccess::Nothing => eprintln!(
            "skein: users must sign in again, and backends and bots need new keys; invite links and bots' webhooks have ended"
        ),
        KeptAccess::Keys => eprintln!("skein: users must sign in again"),
        KeptAccess::Everything => {}
    }
}
