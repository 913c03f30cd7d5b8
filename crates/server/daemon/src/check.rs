//! `tollgate config check`: validates a configuration without starting a node.

mod machine;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use tollgate_config::{Config, Flags};
use tollgate_system::SystemClock;

use self::machine::MachineCheck;
use crate::config_review::LastConfig;
use crate::error::ServeError;
use crate::rls_rules::LoadedRules;
use crate::serve::spans;

/// Checks a configuration.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  tollgate config check tollgate.yaml && systemctl reload tollgate
  tollgate config check --credentials tollgate.yaml
  tollgate config check --rls-config rules

Environment variables such as TOLLGATE_HTTP apply as they do for `tollgate serve`.
Exit code: 0 valid, 2 invalid")]
pub struct CheckArgs {
    /// The configuration file
    #[arg(required_unless_present = "rls_config")]
    file: Option<PathBuf>,
    /// File or directory with rules of the Envoy rate limit service to check, in place of rls.config
    #[arg(long, value_name = "PATH")]
    rls_config: Option<String>,
    /// Require the keys, certificates and client addresses to exist on this machine
    #[arg(long)]
    credentials: bool,
}

/// Validates a configuration without opening ports or writing files. Returns the text to print.
///
/// # Errors
/// Returns the first configuration error.
pub fn check(args: &CheckArgs) -> Result<String, ServeError> {
    let config = load(args)?;
    let rls = config.rls.as_ref().map(LoadedRules::read).transpose()?;
    spans(&config, &(Arc::new(SystemClock::detect()) as _))?;
    let machine_warnings = MachineCheck::run(&config, args.credentials)?;

    let rule_warnings = rls.as_ref().map(LoadedRules::warnings).unwrap_or_default();
    let file_warnings = args.file.as_ref().map(|_| review(&config)).transpose()?.unwrap_or_default();
    let warnings = [
        config.warnings.clone(),
        file_warnings,
        tollgate_http::forward_auth_warnings(&config),
        rule_warnings,
        machine_warnings,
    ]
    .concat();
    let warnings: String = warnings.iter().map(|warning| format!("warning: {warning}\n")).collect();

    let mut summary = Vec::new();
    if args.file.is_some() {
        summary.push(format!("node {}, limits: {}", config.cluster.node, config.limits.len()));
    }
    summary.extend(rls.map(|loaded| format!("rls limits: {}", loaded.rules.limits())));
    let path = args.file.clone().or(config.rls.and_then(|rls| rls.config)).unwrap_or_default();
    Ok(format!("{warnings}{} is valid: {}\n", path.display(), summary.join(", ")))
}

/// Judges the file as a reload would, as far as the data directory on this machine tells.
fn review(config: &Config) -> Result<Vec<String>, ServeError> {
    if config.provenance.lines.is_blank() {
        return Err(ServeError::BlankFile(config.provenance.file.clone().unwrap_or_default()));
    }
    let last = LastConfig::read(&config.data);
    last.check(config)?;
    let no_limits = config
        .limits
        .is_empty()
        .then(|| "the file defines no limits; in place of one that does, it needs --force".to_owned());
    Ok(last.offline_doubt(config).or(no_limits).into_iter().collect())
}

fn load(args: &CheckArgs) -> Result<Config, ServeError> {
    let flags = Flags { config: args.file.clone(), ..Flags::default() };
    let config = Config::load(&flags, std::env::vars_os()).map_err(|error| match &args.file {
        Some(path) if looks_like_rules(path) => ServeError::RulesAsConfig(error),
        _ => error.into(),
    })?;
    if args.rls_config.is_none() {
        return Ok(config);
    }

    // The section requires an address, which the node may get from `--rls`. A check never binds it.
    let rls = config.rls.is_none().then(|| "127.0.0.1:0".to_owned());
    Ok(Config::load(&Flags { rls, rls_config: args.rls_config.clone(), ..flags }, std::env::vars_os())?)
}

fn looks_like_rules(path: &Path) -> bool {
    let has_domain = |(_, text): &(String, String)| text.lines().any(|line| line.starts_with("domain:"));
    path.is_dir() || tollgate_rls::read(path).is_ok_and(|files| files.iter().any(has_domain))
}
