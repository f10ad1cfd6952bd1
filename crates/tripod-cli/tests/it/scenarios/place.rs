//! The queue of the scenarios, as the one who adds their tasks sees it.

use serde_json::json;
use tripod::queue::{DurableQueue, NewTask, RemoteQueue, TaskId, TaskInfo};

use crate::harness::server::Server;

pub(super) enum Place {
    Local(DurableQueue),
    Remote(RemoteQueue, Server),
}

impl Place {
    pub(super) async fn add(&self, task: NewTask) -> TaskId {
        match self {
            Self::Local(queue) => queue.enqueue(task).await.unwrap().id,
            Self::Remote(queue, _) => queue.enqueue(task).await.unwrap().id,
        }
    }

    pub(super) async fn wait(&self, id: TaskId) -> TaskInfo {
        match self {
            Self::Local(queue) => queue.wait(id).await.unwrap(),
            Self::Remote(queue, _) => queue.wait(id).await.unwrap(),
        }
    }

    pub(super) async fn cancel(&self, id: TaskId) {
        match self {
            Self::Local(queue) => assert!(queue.cancel(&[id]).await.unwrap()[0].is_ok()),
            Self::Remote(_, server) => change(server, "cancel", id),
        }
    }

    pub(super) async fn retry(&self, id: TaskId) {
        match self {
            Self::Local(queue) => assert!(queue.retry(&[id]).await.unwrap()[0].is_ok()),
            Self::Remote(_, server) => change(server, "retry", id),
        }
    }

    /// The name of each step, with its last child.
    pub(super) fn steps(&self, id: TaskId) -> Vec<(String, Option<u64>)> {
        match self {
            Self::Local(queue) => {
                let steps = queue.look(|table| table.steps(id).unwrap().to_vec()).into_iter();
                steps
                    .filter(|step| !step.is_note())
                    .map(|step| (step.name.to_string(), step.children().last().map(TaskId::get)))
                    .collect()
            }
            Self::Remote(_, server) => {
                let body = server.ask_at_socket("GET", &format!("/v1/tasks/{id}/steps")).body;
                let steps =
                    serde_json::from_value::<tripod_api::Steps>(body).unwrap().steps.into_iter();
                steps.map(|step| (step.name, step.children.unwrap_or_default().pop())).collect()
            }
        }
    }
}

fn change(server: &Server, action: &str, id: TaskId) {
    let reply =
        server.post_at_socket(&format!("/v1/tasks/{action}"), &json!({ "tasks": [id.get()] }));
    assert_eq!(reply.status, 200, "{reply:?}");
}
