//! The last part of the report: where every message went (C7), and what the rollback did.
//!
//! Nodes count a message that a rollback discards as lost, and the killed node's counters end with its process. The report shows both
//! under their own names, so that `lost` is left for real losses.

use std::fmt;

use ringfleet_client::Counters;
use ringfleet_commands::metrics::Conservation;
use ringfleet_commands::out::thousands;

use crate::driver::checks::Checks;

/// The crash of a node, and the recovery from it.
#[derive(Debug)]
pub(crate) struct Rollback {
    /// The node that was killed.
    pub node: String,
    /// Messages that had been lost or dead-lettered before the kill. The node's share is missing from later sums.
    pub dropped_before: i128,
    /// Messages in flight that the other nodes discarded.
    pub discarded: i128,
    /// Client messages replayed from the journal.
    pub replayed: u64,
}

/// The counters of a finished run.
#[derive(Debug)]
pub(crate) struct Accounting<'a> {
    /// The client's session, after its input and before its questions for the results.
    pub client: Counters,
    /// All nodes, once idle.
    pub sum: Conservation,
    pub rollback: Option<&'a Rollback>,
}

impl Accounting<'_> {
    fn discarded(&self) -> i128 {
        self.rollback.map_or(0, |rollback| rollback.discarded)
    }

    fn lost(&self) -> i128 {
        self.sum.lost - self.discarded()
    }

    /// Checks that the sum is exact and that only the rollback dropped messages.
    pub(crate) fn check(&self, checks: &mut Checks) {
        let (sum, why) = (&self.sum, || format!("{:?}, {:?}", self.sum, self.rollback));
        checks.check("every message is accounted for", sum.holds() && sum.in_flight == 0, why);
        let dropped_before = self.rollback.map_or(0, |rollback| rollback.dropped_before);
        let is_clean = sum.dead_lettered == 0 && self.lost() == 0 && dropped_before == 0;
        checks.check("nothing was dead-lettered or lost between actors", is_clean, why);
    }

    /// What the run has shown. Its evidence is the comparison of the results, so it is empty if any check has failed.
    pub(crate) fn conclusion(&self, checks: &Checks) -> String {
        if !checks.all_held() {
            return String::new();
        }
        let mut text = String::new();
        if let Some(Rollback { node, discarded, replayed, .. }) = self.rollback {
            let sources = format!("the checkpoint and {} journaled messages", thousands(*replayed));
            text = match discarded {
                0 => format!("After {node} was killed, the replay rebuilt the state from {sources}.\n"),
                _ => format!(
                    "After {node} was killed, the rollback discarded {} messages in flight.\n\
                     The replay made them again, starting from {sources}.\n",
                    signed(*discarded)
                ),
            };
        }
        let Counters { acked, sent, .. } = self.client;
        let (acked, sent) = (thousands(acked), thousands(sent));
        text + &format!(
            "No acknowledged message was lost: {acked} of {sent} were acknowledged, and the results match.\n"
        )
    }
}

/// The sum as an equation with one term per line.
impl fmt::Display for Accounting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Conservation { sent, again, handled, in_flight, dead_lettered, merged, .. } = self.sum;
        let (arrived, left) = match self.rollback {
            Some(Rollback { node, .. }) => (
                format!("restored from the checkpoint, or sent by {node} before it was killed (net)"),
                format!("passed to {node} before it was killed (net)"),
            ),
            None => ("accepted and not acknowledged".to_owned(), "acknowledged and not accepted".to_owned()),
        };
        let terms = [
            (true, "", sent, "sent"),
            (again > 0, "+", again, &arrived),
            (true, if self.sum.holds() { "=" } else { "!=" }, handled, "handled"),
            (merged != 0, "+", merged, "merged"),
            (self.rollback.is_some(), "+", self.discarded(), "discarded by the rollback"),
            (again < 0, "+", -again, &left),
            (true, "+", in_flight, "in flight"),
            (true, "+", dead_lettered, "dead-lettered"),
            (true, "+", self.lost(), "lost"),
        ];
        let shown = terms.iter().filter(|term| term.0);
        let width = shown.clone().map(|term| signed(term.2).len()).max().unwrap_or(0);
        writeln!(f, "MESSAGE ACCOUNTING, all nodes")?;
        for &(_, operator, count, name) in shown {
            writeln!(f, "{operator:2}{:>width$}  {name}", signed(count))?;
        }
        Ok(())
    }
}

fn signed(count: i128) -> String {
    let digits = thousands(count.unsigned_abs().try_into().unwrap_or(u64::MAX));
    if count < 0 { format!("-{digits}") } else { digits }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUM: Conservation = Conservation {
        sent: 1_200_000,
        again: -6330,
        handled: 1_012_744,
        in_flight: 0,
        dead_lettered: 0,
        lost: 180_926,
        merged: 0,
    };

    fn rollback() -> Rollback {
        Rollback { node: "n2".to_owned(), dropped_before: 0, discarded: 180_926, replayed: 20_480 }
    }

    /// The text, and whether the checks held.
    fn report(sum: Conservation, rollback: Option<&Rollback>, mut checks: Checks) -> (String, bool) {
        let client = Counters { sent: 336_776, acked: 336_776, ..Counters::default() };
        let accounting = Accounting { client, sum, rollback };
        accounting.check(&mut checks);
        (format!("{accounting}{}", accounting.conclusion(&checks)), checks.all_held())
    }

    #[test]
    fn a_rollback_is_reported_apart_from_losses() {
        let expected = "\
MESSAGE ACCOUNTING, all nodes
  1,200,000  sent
= 1,012,744  handled
+   180,926  discarded by the rollback
+     6,330  passed to n2 before it was killed (net)
+         0  in flight
+         0  dead-lettered
+         0  lost
After n2 was killed, the rollback discarded 180,926 messages in flight.
The replay made them again, starting from the checkpoint and 20,480 journaled messages.
No acknowledged message was lost: 336,776 of 336,776 were acknowledged, and the results match.
";
        assert_eq!(report(SUM, Some(&rollback()), Checks::default()), (expected.to_owned(), true));
    }

    #[test]
    fn restored_messages_are_on_the_left_side() {
        let sum = Conservation { sent: 90, again: 10, handled: 95, merged: 5, ..Conservation::default() };
        let (text, held) = report(sum, Some(&Rollback { discarded: 0, ..rollback() }), Checks::default());
        let terms = "  90  sent\n+ 10  restored from the checkpoint, or sent by n2 before it was killed (net)\n= 95  handled\n+  5  merged\n";
        assert!(held && text.contains(terms) && !text.contains("made them again"), "{text}");
    }

    #[test]
    fn any_other_loss_fails_the_run_and_withdraws_the_conclusion() {
        let handled = SUM.handled - 1;
        let cases = [
            (Conservation { handled, lost: SUM.lost + 1, ..SUM }, Some(rollback()), " 1  lost"),
            (Conservation { handled, dead_lettered: 1, ..SUM }, Some(rollback()), " 1  dead-lettered"),
            (Conservation { handled, in_flight: 1, ..SUM }, Some(rollback()), " 1  in flight"),
            (Conservation { handled, ..SUM }, Some(rollback()), "!=1,012,743  handled"),
            (SUM, Some(Rollback { dropped_before: 1, ..rollback() }), " 0  lost"),
            (SUM, None, " 180,926  lost"),
        ];
        for (sum, rollback, term) in cases {
            let (text, held) = report(sum, rollback.as_ref(), Checks::default());
            assert!(!held && text.contains(term) && text.ends_with("  lost\n"), "{text}");
        }
    }

    #[test]
    fn wrong_results_withdraw_the_conclusion() {
        let mut checks = Checks::default();
        checks.check("the results match", false, String::new);
        let (text, _) = report(SUM, Some(&rollback()), checks);
        assert!(text.ends_with(" 0  lost\n"), "{text}");
    }
}
