//! Kubernetes: a Job with one pod for each worker, through the user's `kubectl`. The role `edit` is
//! enough.
//!
//! The worker starts by `kubectl exec`, because `attach` would put all output into the logs of the
//! cluster. The pod's own process only waits for the worker, so an abandoned Job ends and then
//! removes itself.
//!
//! `kubectl` runs without the user's `kuberc`, whose defaults can change any call: `delete` may ask
//! for a confirmation or spare the pods, `create` may be a dry run, and `exec` may want a terminal.

use std::cell::Cell;
use std::ffi::OsString;

use serde_json::{Value, json};
use tripod_os::process::reaper::Reaper;

use super::arguments::ArgumentEngine;
use super::pool::{PROCESSOR_BYTES, RequestObstacle, RequestStatus, WorkerPool, WorkerSize};
use super::tool::{self, ask};
use super::{EngineOptions, PlanError, WorkerRequest};

mod status;

/// The default size of a worker, with the memory for each processor. It is small, because small
/// pods find room in most clusters.
const DEFAULT: WorkerSize =
    WorkerSize { processors: 2, memory_bytes: PROCESSOR_BYTES, lifetime: None };
/// The label by which all Jobs of a run are found. Its value is the run's tag.
const RUN_LABEL: &str = "tripod-run";
/// The label by which a Job and its pod are found together.
const JOB_LABEL: &str = "tripod-job";
/// The user and group `nobody`.
const NOBODY: u32 = 65_534;

/// The script that is the main process of a pod. It waits up to five minutes for a worker to start,
/// and then for the worker to end. It passes SIGTERM on to the worker. Its `$0` is the Job's name,
/// and names the file to which [`prelude`] writes the worker's process ID.
const KEEPER: &str = r#"file=/dev/shm/$0; left=300
is_alive() { read -r pid <"$file" && kill -0 "$pid"; } 2>/dev/null
trap 'left=0; is_alive && kill "$pid"' TERM
while is_alive || { [ ! -s "$file" ] && [ $((left -= 1)) -gt 0 ]; }; do sleep 1 & wait $!; done
rm -f "$file""#;

#[derive(Debug)]
pub(crate) struct Kubernetes {
    pub(super) pool: Cell<WorkerPool>,
    /// A hint for the user about the pods, if there is one.
    pub(super) advice: Option<&'static str>,
    arguments: Vec<OsString>,
    /// A Pod, whose first container has an image.
    template: Value,
    /// Whether the template is the user's, and so may have misspelt fields.
    is_template_given: bool,
}

pub(super) fn job_name(request: &WorkerRequest) -> String {
    format!("tripod-{}-{}", request.tag, request.number)
}

/// The line of shell that writes the worker's process ID to a file, where the pod's main process
/// ([`KEEPER`]) reads it.
pub(super) fn prelude(request: &WorkerRequest) -> String {
    format!("echo $$ >/dev/shm/{}", job_name(request))
}

impl Kubernetes {
    /// Builds the engine, and lets the API server check a Job in a dry run.
    pub(super) fn check(options: &EngineOptions, tag: &str) -> Result<Self, PlanError> {
        let template = json!({ "spec": { "automountServiceAccountToken": false, "containers": [{ "name": "worker" }] } });
        let pool = WorkerPool::new(options, DEFAULT, None);
        let mut kubernetes = Self {
            pool: Cell::new(pool),
            advice: None,
            arguments: options.arguments_for(ArgumentEngine::Kubernetes),
            template,
            is_template_given: options.pod_template.is_some(),
        };
        kubernetes.pin_context();
        kubernetes.log_in()?;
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
        let request = WorkerRequest { tag: tag.to_owned(), number: 0, size: pool.usual };
        kubernetes.try_out(&kubernetes.job(&request))?;
        kubernetes.fit_namespace(request)?;
        Ok(kubernetes)
    }

    /// Changes Tripod's defaults until the server would accept the pod. The pod needs its own
    /// check, because the server accepts a Job even if it will refuse the Job's pod.
    fn fit_namespace(&mut self, mut request: WorkerRequest) -> Result<(), PlanError> {
        let mut is_restricted = false;
        // The server names only the first rule that a pod breaks.
        while let Err(error) = self.try_out(&self.pod(&request)) {
            let reason = error.to_string();
            if reason.contains("violates PodSecurity") {
                if std::mem::replace(&mut is_restricted, true) {
                    return Err(error);
                }
                self.restrict();
            } else if let RequestStatus::Refused(RequestObstacle { excess: Some(excess), .. }) =
                status::of_refused_pod(reason)
                && let Some(lower) = self.pool.get().lowered(request.size, excess)
            {
                self.pool.set(lower);
                request.size = lower.usual;
            } else {
                // Other errors are not final: the quota may have room later, and a role may allow
                // Jobs but no pods. The Job's events will show any real problem.
                break;
            }
        }
        Ok(())
    }

    /// Lets the server check an `object` without creating it.
    fn try_out(&self, object: &Value) -> Result<(), PlanError> {
        let validate = format!("--validate={}", self.is_template_given);
        let words = self.kubectl(["create", "--dry-run=server", &validate, "--filename=-"]);
        ask("kubectl", words, object.to_string().as_bytes()).map(drop)
    }

    fn pod(&self, request: &WorkerRequest) -> Value {
        let mut pod = self.job(request)["spec"]["template"].take();
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
        pod["metadata"]["name"] = job_name(request).into();
        pod
    }

    /// Adds the settings that the Pod Security Standard `restricted` demands, unless the template
    /// sets them itself.
    fn restrict(&mut self) {
        let set_default = |field: &mut Value, value: Value| {
            if field.is_null() {
                *field = value;
            }
        };
        let spec = &mut self.template["spec"];
        let context = &mut spec["securityContext"];
        set_default(&mut context["runAsNonRoot"], true.into());
        set_default(&mut context["seccompProfile"], json!({ "type": "RuntimeDefault" }));
        let lacks_user = context["runAsUser"].is_null();
        if lacks_user && spec["containers"][0]["securityContext"]["runAsUser"].is_null() {
            spec["securityContext"]["runAsUser"] = NOBODY.into();
            self.advice = Some(
                "the namespace forbids root, so commands run as user 65534; choose another user with --pod-template",
            );
        }
        let context = &mut spec["containers"][0]["securityContext"];
        set_default(&mut context["allowPrivilegeEscalation"], false.into());
        set_default(&mut context["capabilities"]["drop"], json!(["ALL"]));
    }

    /// Keeps the run in its cluster and namespace if the user switches to others. The user's own
    /// options come later, and win.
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

    /// Makes the one call that follows the user's `kuberc`, so that the run ends here if that file
    /// forbids the credential plugin of the context. `api-versions` has no option of its own.
    fn log_in(&self) -> Result<(), PlanError> {
        ask("kubectl", self.kubectl_with_kuberc(["api-versions"]), &[]).map(drop)
    }

    fn kubectl<const N: usize>(&self, words: [&str; N]) -> Vec<OsString> {
        let without_kuberc = ["env", "KUBERC=off"].map(OsString::from);
        without_kuberc.into_iter().chain(self.kubectl_with_kuberc(words)).collect()
    }

    fn kubectl_with_kuberc<const N: usize>(&self, words: [&str; N]) -> Vec<OsString> {
        ["kubectl".into()]
            .into_iter()
            .chain(self.arguments.clone())
            .chain(words.map(OsString::from))
            .collect()
    }

    fn job(&self, request: &WorkerRequest) -> Value {
        let name = job_name(request);
        let mut spec = self.template["spec"].clone();
        let container = &mut spec["containers"][0];
        container["command"] = json!(["sh", "-c", KEEPER, name]);
        container["args"] = Value::Null;
        let mebibytes = request.size.memory_bytes.div_ceil(1 << 20);
        for kind in ["requests", "limits"] {
            container["resources"][kind]["cpu"] = request.size.processors.to_string().into();
            container["resources"][kind]["memory"] = format!("{mebibytes}Mi").into();
        }
        spec["restartPolicy"] = "Never".into();
        if let Some(lifetime) = request.size.lifetime {
            spec["activeDeadlineSeconds"] = lifetime.as_secs().max(1).into();
        }
        let own = &self.template["metadata"];
        let mut metadata = json!({ "labels": own["labels"], "annotations": own["annotations"] });
        metadata["labels"][RUN_LABEL] = request.tag.as_str().into();
        metadata["labels"][JOB_LABEL] = name.as_str().into();
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": { "name": name, "labels": metadata["labels"] },
            "spec": { "backoffLimit": 0, "ttlSecondsAfterFinished": 60, "template": { "metadata": metadata, "spec": spec } },
        })
    }

    pub(super) async fn create(
        &self,
        reaper: &Reaper,
        request: &WorkerRequest,
    ) -> Result<(), String> {
        let words = self.kubectl(["create", "--validate=false", "--filename=-"]);
        tool::run(reaper, words, self.job(request).to_string().as_bytes()).await.map(drop)
    }

    pub(super) async fn status(&self, reaper: &Reaper, request: &WorkerRequest) -> RequestStatus {
        // An error is not final, since the API server may be back in a moment.
        self.read_status(reaper, request)
            .await
            .unwrap_or_else(|error| RequestStatus::Doubtful(RequestObstacle::new(error)))
    }

    async fn read_status(
        &self,
        reaper: &Reaper,
        request: &WorkerRequest,
    ) -> Result<RequestStatus, String> {
        let name = job_name(request);
        let objects =
            self.get(reaper, "jobs,pods", &format!("--selector={JOB_LABEL}={name}")).await?;
        let [job, pod] =
            ["Job", "Pod"].map(|kind| objects.iter().find(|object| object["kind"] == kind));
        if let Some(status) = status::of_objects(job, pod) {
            return Ok(status);
        }
        let subject = pod.and_then(|pod| pod["metadata"]["name"].as_str()).unwrap_or(&name);
        // A role may lack the right to read events.
        let events = self
            .get(reaper, "events", &format!("--field-selector=involvedObject.name={subject}"))
            .await;
        Ok(events.map_or_else(RequestStatus::Waiting, |events| status::of_events(&events, pod)))
    }

    pub(super) async fn cause_of_end(&self, reaper: &Reaper, pod: &str) -> Option<String> {
        let pods = self
            .get(reaper, "pods", &format!("--field-selector=metadata.name={pod}"))
            .await
            .ok()?;
        pods.first().map_or_else(|| Some("the pod was deleted".to_owned()), status::cause_of_end)
    }

    async fn get(
        &self,
        reaper: &Reaper,
        kinds: &str,
        selector: &str,
    ) -> Result<Vec<Value>, String> {
        let list =
            tool::run(reaper, self.kubectl(["get", kinds, selector, "--output=json"]), &[]).await?;
        let mut list: Value =
            serde_json::from_str(&list).map_err(|error| format!("kubectl get: {error}"))?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// The words that run a program in the worker's container of the `pod`.
    pub(super) fn exec(&self, pod: &str) -> Vec<OsString> {
        let container = self.template["spec"]["containers"][0]["name"].as_str().unwrap_or_default();
        self.kubectl(["exec", "--stdin", pod, &format!("--container={container}"), "--"])
    }

    pub(super) async fn delete(&self, reaper: &Reaper, request: &WorkerRequest) {
        // Ignore errors: the cleanup at the end of the run tries again.
        let _ = tool::run(
            reaper,
            self.kubectl(["delete", "job", &job_name(request), "--wait=false"]),
            &[],
        )
        .await;
    }

    pub(super) fn cleanup(&self, tag: &str) -> Vec<OsString> {
        self.kubectl([
            "delete",
            "jobs",
            &format!("--selector={RUN_LABEL}={tag}"),
            "--wait=false",
            "--ignore-not-found",
        ])
    }
}
