//! Reports rejected Redis commands to the operator, because their senders may be admitting everything.

use tollgate_telemetry::{RedisClient, RejectionReason};

use crate::ApiService;

impl ApiService {
    /// Reports a rejected command in the log, a metric, `tollgate doctor` and an alert. `command` must contain no
    /// argument, because arguments may be secrets.
    pub fn report_rejected(&self, command: &str, reason: RejectionReason, client: &RedisClient<'_>) {
        self.telemetry.rejected_commands().record(command, reason, client);
    }
}
