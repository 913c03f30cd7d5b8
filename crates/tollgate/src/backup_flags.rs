//! The flags that turn `backup` and `restore` into the commands for full backups.
//!
//! They are not fields of the client's public variants, because that would break existing patterns.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use tollgate_client::command::{self, FullBackupArguments};
use tollgate_config::Flags;
use tollgate_daemon::BackupArgs;

use crate::arguments::Task;

#[derive(Args)]
#[group(skip)]
struct BackupFlags {
    /// Also back up usage, spend and batch jobs; FILE may then be a directory
    #[arg(long)]
    full: bool,
    /// Delete all but the newest N backups of this cluster in that directory
    #[arg(long, value_name = "N", requires = "full", conflicts_with = "verify")]
    keep: Option<NonZeroU32>,
    /// Check FILE, or the newest full backup in that directory, instead of writing it; needs no cluster
    #[arg(long, requires = "file")]
    verify: bool,
    /// Configuration with the master key, to check that it opens FILE [default: TOLLGATE_CONFIG]
    #[arg(long, value_name = "CONFIG", requires = "verify")]
    config: Option<PathBuf>,
}

#[derive(Args)]
#[group(skip)]
struct RestoreFlags {
    /// Empty data directory in which to create a cluster from a full backup
    #[arg(long, value_name = "DIR", conflicts_with_all = ["replace", "reissue-revoked"])]
    data: Option<String>,
    /// ID of the node that will use that directory [default: cluster.node, or 1]
    #[arg(long, value_name = "ID", requires = "data")]
    node: Option<String>,
    /// That node's configuration, which names the master key [default: TOLLGATE_CONFIG]
    #[arg(long, value_name = "CONFIG", requires = "data")]
    config: Option<PathBuf>,
}

/// Adds the flags to `backup` or `restore`.
pub(crate) fn add_to(command: Command) -> Command {
    match command.get_name() {
        "backup" => BackupFlags::augment_args(command),
        "restore" => RestoreFlags::augment_args(command),
        _ => command,
    }
}

/// Returns the task that the `flags` of a command select instead of it, if any.
pub(crate) fn task_of(command: &command::Command, flags: &ArgMatches) -> Result<Option<Task>, clap::Error> {
    Ok(match command {
        command::Command::Backup { file } => match BackupFlags::from_arg_matches(flags)? {
            BackupFlags { verify: true, config, .. } => {
                let flags = Flags { config, ..Flags::default() };
                Some(Task::VerifyBackup(Box::new(BackupArgs { file: file.clone().unwrap_or_default(), flags })))
            }
            BackupFlags { full: true, keep, .. } => {
                let mut arguments = FullBackupArguments::default();
                (arguments.file, arguments.keep) = (file.clone(), keep);
                Some(Task::FullBackup(arguments))
            }
            BackupFlags { .. } => None,
        },
        command::Command::Restore { file, .. } => match RestoreFlags::from_arg_matches(flags)? {
            RestoreFlags { data: None, .. }
                if Path::new(file).is_dir() || tollgate_daemon::is_full_backup(Path::new(file)) =>
            {
                let kind = if Path::new(file).is_dir() { "a directory, which stands for its newest" } else { "a" };
                let problem = format!(
                    "{file} is {kind} full backup, which creates a new cluster: name an empty directory with --data\n"
                );
                return Err(clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, problem));
            }
            RestoreFlags { data: None, .. } => None,
            RestoreFlags { data, node, config } => {
                let flags = Flags { data, node, config, ..Flags::default() };
                Some(Task::RestoreFullBackup(Box::new(BackupArgs { file: file.into(), flags })))
            }
        },
        _ => None,
    })
}
