//! Kubernetes: a Job with one pod for each worker, through the user's `kubectl`. The role `edit` is enough.
//!
//! The worker starts by `kubectl exec`, because `attach` would put all output into the logs of the cluster. The pod's own
//! process only waits for it, so an abandoned Job ends and then removes itself.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tripod_os::process::reaper::Reaper;

use super::tool::{self, ask};
use super::{Options, Order, PlanError, Pool};

/// Small pods find room in most clusters.
const PROCESSORS_DEFAULT: usize = 2;
const LABEL: &str = "tripod-run";
/// The time between two looks at a pod grows from the first to the second.
const POLL_EVERY: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];
/// A pod that waits for one of these reasons will hardly start.
const FAULTS: [&str; 6] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "CreateContainerConfigError",
    "CreateContainerError",
];

/// The process of a pod. It waits five minutes for a worker, then for its end, and passes SIGTERM on to it.
const KEEPER: &str = r#"file=/dev/shm/$0; left=300
is_alive() { read -r pid <"$file" && kill -0 "$pid"; } 2>/dev/null
trap 'left=0; is_alive && kill "$pid"' TERM
while is_alive || { [ ! -s "$file" ] && [ $((left -= 1)) -gt 0 ]; }; do sleep 1 & wait $!; done
rm -f "$file""#;

#[derive(Debug)]
pub(crate) struct Kubernetes {
    pub(super) pool: Pool,
    arguments: Vec<OsString>,
    /// A Pod, whose first container has an image.
    template: Value,
}

pub(super) fn job_name(order: &Order) -> String {
    format!("tripod-{}-{}", order.tag, order.number)
}

impl Kubernetes {
    /// Lets the server check a Job.
    pub(super) fn check(options: &Options, tag: &str) -> Result<Self, PlanError> {
        let template = json!({ "spec": { "automountServiceAccountToken": false, "containers": [{ "name": "worker" }] } });
        let pool = Pool::new(options, PROCESSORS_DEFAULT, None);
        let mut kubernetes = Self { pool, arguments: options.engine_args.clone(), template };
        kubernetes.pin_context();
        if let Some(path) = &options.pod_template {
            let words =
                kubernetes.kubectl(["create", "--dry-run=client", "--output=json", "--filename"]);
            let pod = ask("kubectl", words.into_iter().chain([path.into()]), &[])?;
            let is_pod =
                |pod: &Value| pod["kind"] == "Pod" && pod["spec"]["containers"][0].is_object();
            kubernetes.template =
                serde_json::from_str(&pod).ok().filter(is_pod).ok_or(PlanError::NoPod)?;
        }
        let image = &mut kubernetes.template["spec"]["containers"][0]["image"];
        *image = options.image.as_deref().or(image.as_str()).ok_or(PlanError::NoImage)?.into();
        let job = kubernetes.job(&Order { tag: tag.to_owned(), number: 0, memory_bytes: None });
        ask(
            "kubectl",
            kubernetes.kubectl(["create", "--dry-run=server", "--filename=-"]),
            job.as_bytes(),
        )?;
        Ok(kubernetes)
    }

    /// Keeps the run in its cluster and namespace if the user switches to others. The user's own options come later, and win.
    fn pin_context(&mut self) {
        // Within a pod there may be no configuration, and the default namespace is the pod's.
        let config =
            ask("kubectl", self.kubectl(["config", "view", "--minify", "--output=json"]), &[]);
        let config: Value = serde_json::from_str(&config.unwrap_or_default()).unwrap_or_default();
        let Some(context) = config["current-context"].as_str().filter(|name| !name.is_empty())
        else {
            return;
        };
        let default = std::env::var_os("KUBERNETES_SERVICE_HOST").is_none().then_some("default");
        let namespace = config["contexts"][0]["context"]["namespace"].as_str().or(default);
        let pinned = namespace
            .map(|name| format!("--namespace={name}"))
            .into_iter()
            .chain([format!("--context={context}")]);
        self.arguments.splice(..0, pinned.map(OsString::from));
    }

    fn kubectl<const N: usize>(&self, words: [&str; N]) -> Vec<OsString> {
        ["kubectl".into()]
            .into_iter()
            .chain(self.arguments.clone())
            .chain(words.map(OsString::from))
            .collect()
    }

    fn job(&self, order: &Order) -> String {
        let (name, mut spec) = (job_name(order), self.template["spec"].clone());
        let container = &mut spec["containers"][0];
        container["command"] = json!(["sh", "-c", KEEPER, name]);
        container["args"] = Value::Null;
        let mebibytes = order.memory_bytes.unwrap_or(self.pool.memory_bytes).div_ceil(1 << 20);
        for kind in ["requests", "limits"] {
            container["resources"][kind]["cpu"] = self.pool.processors.to_string().into();
            container["resources"][kind]["memory"] = format!("{mebibytes}Mi").into();
        }
        spec["restartPolicy"] = "Never".into();
        if let Some(lifetime) = self.pool.lifetime {
            spec["activeDeadlineSeconds"] = lifetime.as_secs().max(1).into();
        }
        let own = &self.template["metadata"];
        let mut metadata = json!({ "labels": own["labels"], "annotations": own["annotations"] });
        metadata["labels"][LABEL] = order.tag.as_str().into();
        let job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": { "name": name, "labels": metadata["labels"] },
            "spec": { "backoffLimit": 0, "ttlSecondsAfterFinished": 60, "template": { "metadata": metadata, "spec": spec } },
        });
        job.to_string()
    }

    pub(super) async fn create(&self, reaper: &Reaper, order: &Order) -> Result<(), String> {
        let words = self.kubectl(["create", "--validate=false", "--filename=-"]);
        tool::run(reaper, words, self.job(order).as_bytes()).await.map(drop)
    }

    /// Waits until the pod runs, but only with `patience` for a fault. Returns the carrier, and a line for its shell.
    pub(super) async fn until_running(
        &self,
        reaper: &Reaper,
        order: &Order,
        patience: Duration,
        explain: impl Fn(String),
    ) -> Result<(Vec<OsString>, String), String> {
        let (job, begun, mut faulty) = (job_name(order), Instant::now(), None);
        let get = async |kind: &str, selector: &str| {
            let list =
                tool::run(reaper, self.kubectl(["get", kind, selector, "--output=json"]), &[])
                    .await?;
            let mut list: Value =
                serde_json::from_str(&list).map_err(|error| format!("kubectl get: {error}"))?;
            Ok::<_, String>(list["items"].as_array_mut().and_then(Vec::pop))
        };
        loop {
            tokio::time::sleep((begun.elapsed() / 4).clamp(POLL_EVERY[0], POLL_EVERY[1])).await;
            let (reason, is_fault) = match get("pods", &format!("--selector=job-name={job}")).await
            {
                Ok(Some(pod)) if pod["status"]["phase"] == "Running" => {
                    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
                    let container =
                        self.template["spec"]["containers"][0]["name"].as_str().unwrap_or_default();
                    let words = self.kubectl([
                        "exec",
                        "--stdin",
                        name,
                        &format!("--container={container}"),
                        "--",
                    ]);
                    return Ok((words, format!("echo $$ >/dev/shm/{job}")));
                }
                Ok(Some(pod))
                    if matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded")) =>
                {
                    return Err(format!("the pod has ended: {}", reason_of(&pod)));
                }
                Ok(Some(pod)) => {
                    let reason = reason_of(&pod);
                    let is_fault = FAULTS.iter().any(|fault| reason.starts_with(fault));
                    (reason, is_fault)
                }
                // A quota accepts the Job, and refuses its pod.
                Ok(None) if begun.elapsed() > POLL_EVERY[1] / 5 => {
                    let event =
                        get("events", &format!("--field-selector=involvedObject.name={job}")).await;
                    let event = event.ok().flatten().unwrap_or_default();
                    // Somebody has removed the pod before it ran, or the Job has failed.
                    let is_over = ["SuccessfulCreate", "BackoffLimitExceeded"]
                        .iter()
                        .any(|it| event["reason"] == *it);
                    (in_words(&event), is_over)
                }
                Ok(None) => continue,
                Err(reason) => (reason, true),
            };
            faulty = is_fault.then(|| faulty.unwrap_or_else(Instant::now));
            if faulty.is_some_and(|since| since.elapsed() >= patience) {
                return Err(reason);
            }
            explain(reason);
        }
    }

    pub(super) async fn delete(&self, reaper: &Reaper, order: &Order) {
        // The cleanup at the end tries again.
        let _ = tool::run(
            reaper,
            self.kubectl(["delete", "job", &job_name(order), "--wait=false"]),
            &[],
        )
        .await;
    }

    pub(super) fn cleanup(&self, tag: &str) -> Vec<OsString> {
        self.kubectl([
            "delete",
            "jobs",
            &format!("--selector={LABEL}={tag}"),
            "--wait=false",
            "--ignore-not-found",
        ])
    }
}

/// Why a pod does not run.
fn reason_of(pod: &Value) -> String {
    let status = &pod["status"];
    let lists = ["initContainerStatuses", "containerStatuses"].map(|list| status[list].as_array());
    let states = lists.into_iter().flatten().flatten().map(|container| &container["state"]);
    let states = states
        .flat_map(|state| [&state["waiting"], &state["terminated"]])
        .filter(|it| it["reason"] != "Completed");
    let conditions =
        status["conditions"].as_array().into_iter().flatten().filter(|it| it["status"] == "False");
    [status]
        .into_iter()
        .chain(states)
        .chain(conditions)
        .map(in_words)
        .find(|it| !it.is_empty())
        .unwrap_or_default()
}

fn in_words(state: &Value) -> String {
    Vec::from_iter(["reason", "message"].into_iter().filter_map(|field| state[field].as_str()))
        .join(": ")
}
