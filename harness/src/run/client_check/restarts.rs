//! The client self-test step that kills and restarts the whole cluster.

use std::time::Instant;

use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue};

use super::steps::{ClientSelfTest, POLL_INTERVAL, SETTLE_TIMEOUT, execute};
use super::{SelfTestOutcome, describe_value};

impl ClientSelfTest<'_> {
    /// Checks that an acknowledged write survives killing and restarting all nodes.
    pub(super) async fn check_durability(&self) -> SelfTestOutcome {
        let key = "squall-durable";
        let mut client = self.new_client(&self.member, "durable");
        if !matches!(self.write_with_retries(&mut *client, key, 9).await, ClientOutcome::Ok(_)) {
            return SelfTestOutcome::NotExamined(
                "the store did not acknowledge the test write".into(),
            );
        }
        drop(client);
        self.cluster.stop_all().await;
        let (began, members) = (Instant::now(), self.cluster.members());
        for member in members {
            if let Err(error) = self.cluster.start(&member.id).await {
                return SelfTestOutcome::Note(format!(
                    "{} failed to restart: {error:#}",
                    member.id
                ));
            }
        }
        let limit = AdaptiveDeadline::for_process_tree(self.recovery_timeout);
        // A node that replays its log may answer with an old value at first.
        let mut stale_deadline = None;
        let (mut stale, mut error) = (None, String::new());
        while !limit.is_over() && !stale_deadline.as_ref().is_some_and(AdaptiveDeadline::is_over) {
            for member in members {
                if self.cluster.role_of(&member.id).is_some_and(|role| !role.serves_clients) {
                    continue;
                }
                let mut client = self.new_client(member, "after");
                match execute(&mut *client, &ClientOperation::read(key)).await {
                    ClientOutcome::Ok(ObservedValue::Number(9)) => {
                        let _ = self.full_restart.set(began.elapsed()); // Set only once per run.
                        return SelfTestOutcome::Fine;
                    }
                    ClientOutcome::Ok(seen) => {
                        stale = Some(format!("{} returns {}", member.id, describe_value(&seen)));
                        stale_deadline.get_or_insert_with(|| {
                            AdaptiveDeadline::for_process_tree(SETTLE_TIMEOUT * 3)
                        });
                    }
                    ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                        error = note.to_string()
                    }
                }
            }
            if members.iter().all(|member| !self.cluster.is_running(&member.id)) {
                let node = &self.member.id;
                let end = self.cluster.exit_description(node);
                return SelfTestOutcome::NotExamined(format!("{node} failed to restart: {end}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        match stale {
            Some(stale) => SelfTestOutcome::Note(format!(
                "a write of the value 9 was acknowledged, but after the restart {stale}; either \
                 the store lost it, or it keeps its data outside the node's directory"
            )),
            None => SelfTestOutcome::NotExamined(format!(
                "after the restart, no node served a read {}: {error}",
                self.describe_recovery_timeout()
            )),
        }
    }

    /// Returns text such as `within 45 s`, with advice on how to wait longer.
    pub(super) fn describe_recovery_timeout(&self) -> String {
        let seconds = self.recovery_timeout.as_secs();
        format!("within {seconds} s (use `--wait {}s` to wait longer)", seconds.max(1) * 3)
    }
}
