//! The habits of client libraries, by the name that each sends in `CLIENT SETINFO lib-name`.

/// Returns whether the library sends `SENTINEL MASTERS` to every server. Version 2 of StackExchange.Redis takes any
/// reply but an error to mean that the server stores no keys, unless a later `INFO` corrects that.
pub(crate) fn probes_server_type(lib_name: &[u8]) -> bool {
    lib_name.starts_with(b"SE.Redis")
}

/// Returns whether the library looks for its service name in the reply to `SENTINEL MASTERS`.
pub(crate) fn searches_masters(lib_name: &[u8]) -> bool {
    lib_name.starts_with(b"redis-py") || lib_name.starts_with(b"valkey-py")
}

/// Returns whether `CLUSTER subcommand` shows that a client is in cluster mode. Other clients send it to detect the kind
/// of server, and continue after the error.
pub(crate) fn needs_cluster(lib_name: &[u8], subcommand: &[u8]) -> bool {
    let detects_mode = probes_server_type(lib_name) || matches!(lib_name, b"rueidis" | b"valkey");
    match subcommand.to_ascii_lowercase().as_slice() {
        b"slots" | b"shards" => !detects_mode,
        // Older versions of StackExchange.Redis send this without their name.
        b"nodes" => !detects_mode && !lib_name.is_empty(),
        _ => false,
    }
}
