//! Reports whether each provider's key and account work. It sees every attempt, so a fallback hides no problem.

use tollgate_llm::{AccountProblem, Operation};

use crate::call_error::CallError;
use crate::caller::Caller;
use crate::rejection::Failed;

impl Caller {
    /// Records what a request shows about its provider's account.
    pub(crate) fn observe_account(&self, provider: &str, operation: Operation, failed: Option<&Failed>) {
        let problem = failed.and_then(problem_of);

        // A free operation may work without credit.
        if problem.is_some() || failed.is_none() && !operation.is_free() {
            self.api_service.telemetry().llm_account(provider, problem.map(AccountProblem::name));
        }
    }
}

fn problem_of(failed: &Failed) -> Option<AccountProblem> {
    match &failed.result {
        Err(CallError::KeyRefused(..)) => Some(AccountProblem::KeyRejected),
        Err(CallError::Redirected(_)) => Some(AccountProblem::Redirected),
        _ => failed.provider_error()?.account_problem(),
    }
}
