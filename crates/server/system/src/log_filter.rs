//! Converts the `log.filter` setting to `RUST_LOG` directives.

/// Converts a `log.filter` value to directives.
///
/// A bare level applies to Tollgate's own messages, and libraries log only warnings. openraft and redis log nothing,
/// because the node and the Redis adapter report their failures.
pub(crate) fn directives(filter: &str) -> String {
    if filter.contains(['=', ',']) {
        filter.to_owned()
    } else {
        format!("warn,openraft=off,redis=off,tollgate={filter}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_level_applies_to_tollgate_only() {
        assert_eq!(directives("debug"), "warn,openraft=off,redis=off,tollgate=debug");
    }

    #[test]
    fn a_filter_with_targets_is_used_as_written() {
        for filter in ["tollgate_node=debug", "warn,tollgate_peers"] {
            assert_eq!(directives(filter), filter);
        }
    }
}
