//! Converts the `log.filter` setting to `RUST_LOG` directives.

/// Log targets of earlier releases and their next names. A filter on an old name also applies to all later ones.
/// The first matching entry counts.
const RENAMED_TARGETS: [(&str, &str); 28] = [
    ("tollgate_analytics", "tollgate_telemetry::analytics"),
    ("tollgate_cluster", "tollgate_node"),
    ("tollgate_gateway", "tollgate_api_service"),
    ("tollgate_http::admin_socket", "tollgate_http::conn::admin_socket"),
    ("tollgate_http::cluster", "tollgate_http::admin::cluster"),
    ("tollgate_http::connection_table", "tollgate_listener::connection_table"),
    ("tollgate_http::listener", "tollgate_listener::listener"),
    ("tollgate_http::open_files", "tollgate_listener::open_files"),
    // Of that crate, only the legacy routes log.
    ("tollgate_http_jobs::older", "tollgate_http::legacy"),
    ("tollgate_http_jobs", "tollgate_http::legacy"),
    ("tollgate_lanes", "tollgate_upstreams"),
    ("tollgate_mesh", "tollgate_peers"),
    ("tollgate_server", "tollgate_daemon"),
    ("tollgate_workers", "tollgate_job_workers"),
    // Modules that have moved within their crate.
    ("tollgate_daemon::greeting", "tollgate_daemon::banner"),
    ("tollgate_daemon::invitations", "tollgate_daemon::join_tokens"),
    ("tollgate_job_service::news", "tollgate_job_service::webhooks"),
    ("tollgate_job_workers::courier", "tollgate_job_workers::webhook_dispatcher"),
    ("tollgate_job_workers::troubles", "tollgate_job_workers::paused_queues"),
    ("tollgate_node::alerts::delivering", "tollgate_node::alerts::delivery_attempt"),
    ("tollgate_node::ledger", "tollgate_node::spend_ledger"),
    ("tollgate_node::meta::mover", "tollgate_node::metadata::rebalancing"),
    ("tollgate_node::meta", "tollgate_node::metadata"),
    ("tollgate_node::node::changes", "tollgate_node::node::change_client"),
    ("tollgate_peers::peers", "tollgate_peers::messaging"),
    ("tollgate_raft::receiving", "tollgate_raft::incoming_snapshot"),
    ("tollgate_router::charging", "tollgate_router::outage::charges"),
    ("tollgate_router::settler", "tollgate_router::settlement::settler"),
];

/// Converts a `log.filter` value to directives.
///
/// A bare level applies to Tollgate's own messages, and libraries log only warnings. openraft and redis log nothing,
/// because the node and the Redis adapter report their failures.
pub(crate) fn directives(filter: &str) -> String {
    if !filter.contains(['=', ',']) {
        return format!("warn,openraft=off,redis=off,tollgate={filter}");
    }

    // Aliases come first: of two directives for one target, the last applies.
    let aliases = |directive| std::iter::successors(renamed(directive), |alias| renamed(alias));
    let mut directives: Vec<String> = filter.split(',').flat_map(aliases).collect();
    directives.push(filter.to_owned());
    directives.join(",")
}

fn renamed(directive: &str) -> Option<String> {
    RENAMED_TARGETS.iter().find_map(|(old, new)| {
        let rest = directive.trim().strip_prefix(old)?;
        (rest.is_empty() || rest.starts_with([':', '[', '='])).then(|| format!("{new}{rest}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_level_applies_to_tollgate_only() {
        assert_eq!(directives("debug"), "warn,openraft=off,redis=off,tollgate=debug");
    }

    #[test]
    fn a_target_of_an_older_release_also_selects_its_present_name() {
        for (filter, aliases) in [
            ("warn,tollgate_server=debug", "tollgate_daemon=debug,"),
            ("tollgate_cluster::shard=trace,tollgate_mesh", "tollgate_node::shard=trace,tollgate_peers,"),
            ("tollgate_lanes[call]=off", "tollgate_upstreams[call]=off,"),
            ("tollgate_http_jobs::older::providers=off", "tollgate_http::legacy::providers=off,"),
            ("tollgate_node::meta::mover=debug", "tollgate_node::metadata::rebalancing=debug,"),
            ("tollgate_server::greeting=off", "tollgate_daemon::greeting=off,tollgate_daemon::banner=off,"),
            ("warn,tollgate_node=debug,tollgate_serverless=off", ""),
        ] {
            assert_eq!(directives(filter), format!("{aliases}{filter}"));
        }
    }

    #[test]
    fn every_chain_of_names_ends() {
        for (old, _) in RENAMED_TARGETS {
            assert!(std::iter::successors(renamed(old), |alias| renamed(alias)).nth(3).is_none(), "{old}");
        }
    }
}
