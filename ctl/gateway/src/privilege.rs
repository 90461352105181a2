//! Requests that need more than a client may do: looking at the whole cluster, and changing a table (C11).

use ringfleet_control::{Verb, allowed};

use crate::access::{Action, needs};
use crate::call::Call;
use crate::error::{ApiResult, Code};

impl Call {
    /// Refuses unless the caller's own role allows `verb`. The cluster would judge only by the gateway's.
    pub(crate) fn require(&self, verb: Verb, name: &str, what: &str) -> ApiResult<()> {
        self.authorize(Action::Describe, name)?;
        let principal = self.shared.principal(&self.parts)?;
        let role = principal.grant.role;
        if allowed(role, verb) {
            return Ok(());
        }
        let hint = if self.shared.options.needs_credentials() { "" } else { "; give an operator one of the --tokens" };
        let error = Code::Forbidden.because(format!("the role {role} may not {what}, {}{hint}", needs(verb)));
        Err(self.shared.deny(principal.deny(error), what, name))
    }

    /// Whether the caller's role allows `verb` on anything. A no is not a refusal, and stays out of the audit log.
    pub(crate) fn has_role_for(&self, verb: Verb) -> bool {
        self.shared.principal(&self.parts).is_ok_and(|principal| allowed(principal.grant.role, verb))
    }
}
