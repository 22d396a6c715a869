//! The client self-test step that follows redirects, and finds the keys that a node owns.

use squall_workloads::{ClientOperation, ClientOutcome};

use super::SelfTestOutcome;
use super::steps::{ClientSelfTest, execute};
use crate::run::cluster::NodeCluster;
use crate::stores::Member;
use crate::stores::cluster_file::{BAD_REDIRECT, REDIRECT_LIMIT};

/// Number of keys that are written through each node to provoke a redirect.
const N_SURVEY_KEYS: usize = 4;

/// Number of keys that are tried to find one that a given node owns.
const CANDIDATE_KEYS_MAX: usize = 200;

/// What writes through every node showed about redirects.
#[derive(Default)]
pub(super) struct RedirectSurvey {
    /// A node that acknowledged a redirected write.
    pub(super) owner: Option<Member>,
    /// A node that acknowledged a write itself.
    pub(super) writable: Option<Member>,
    /// Why a redirect could not be followed.
    error: Option<String>,
}

impl RedirectSurvey {
    pub(super) async fn run(cluster: &NodeCluster, serving: &[Member]) -> RedirectSurvey {
        let mut survey = RedirectSurvey::default();
        for member in serving {
            let mut client = cluster.system().client(member, "routes");
            for number in 0..N_SURVEY_KEYS {
                let write = ClientOperation::write(format!("squall-route-{number}"), 1);
                match execute(&mut *client, &write).await {
                    ClientOutcome::Ok(_) if client.node() == member.id => {
                        survey.writable.get_or_insert_with(|| member.clone());
                    }
                    ClientOutcome::Ok(_) => {
                        survey.owner = serving.iter().find(|it| it.id == client.node()).cloned();
                    }
                    ClientOutcome::Failed(error)
                        if [BAD_REDIRECT, REDIRECT_LIMIT].contains(&&*error.kind) =>
                    {
                        survey.error = Some(error.message);
                    }
                    _ => break,
                }
            }
        }
        survey
    }

    /// Returns the outcome of the step, or `None` if no node redirects.
    pub(super) fn outcome(&self, has_leaders: bool) -> Option<SelfTestOutcome> {
        match (self.error.clone(), &self.owner) {
            (None, None) => None,
            (Some(error), None) => Some(SelfTestOutcome::Wrong(error)),
            // The nodes may not have agreed on the owner yet.
            (Some(error), Some(_)) => Some(SelfTestOutcome::Note(error)),
            (None, Some(_)) if has_leaders => Some(SelfTestOutcome::Fine),
            (None, Some(_)) => Some(SelfTestOutcome::Note(
                "set `leads` in the cluster file (or `leader`, if one node owns all keys), so that \
                 faults can target the leaders".into(),
            )),
        }
    }
}

impl ClientSelfTest<'_> {
    /// Returns a key that starts with `prefix`, and whose writes `member` does not redirect. Returns
    /// `prefix` itself if the store does not redirect or no such key is found.
    pub(super) async fn key_owned_by(&self, member: &Member, prefix: &str) -> String {
        if self.has_redirects && self.serving.contains(member) {
            let mut client = self.new_client(member, "routes");
            for key in (0..CANDIDATE_KEYS_MAX).map(|number| format!("{prefix}-{number}")) {
                match self.write_with_retries(&mut *client, &key, 0).await {
                    ClientOutcome::Ok(_) if client.node() == member.id => return key,
                    ClientOutcome::Ok(_) => {}
                    _ => break,
                }
            }
        }
        prefix.to_owned()
    }
}
