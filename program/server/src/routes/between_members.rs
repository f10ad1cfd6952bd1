//! The requests that members send to each other, over their own connections instead of HTTP.

use std::io;
use std::sync::Arc;

use super::{output, worker_output};
use crate::members::transport::{QuestionHandler, Topic};
use crate::members::{Membership, Secret};
use crate::server::Server;

/// Answers the other members, and servers that ask to join.
#[derive(Clone)]
pub(crate) struct MemberRoutes {
    pub(crate) server: Arc<Server>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) secret: Option<Arc<Secret>>,
}

impl QuestionHandler for MemberRoutes {
    fn knows(&self, key: &[u8]) -> bool {
        self.membership.cluster.knows(key)
    }

    fn has_removed(&self, key: &[u8]) -> bool {
        self.membership.cluster.has_removed(key)
    }

    async fn answer(&self, key: &[u8], topic: Topic, question: &[u8]) -> io::Result<Vec<u8>> {
        match topic {
            Topic::Raft => self.membership.cluster.answer(key, question).await,
            Topic::Join => self.membership.admit(self.secret.as_deref(), key, question).await,
            Topic::Output => output::answer(&self.server, question).await,
            Topic::WorkerOutput => worker_output::answer(&self.server, question).await,
            Topic::Workers => Ok(serde_json::to_vec(&self.server.demands.list())?),
            Topic::Roster => Ok(serde_json::to_vec(&self.server.roster.list())?),
            Topic::Kinds => Ok(serde_json::to_vec(&self.server.kinds.known(&self.server.queue))?),
        }
    }
}
