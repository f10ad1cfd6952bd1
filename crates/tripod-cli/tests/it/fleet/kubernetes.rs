//! A control plane of Kubernetes. Its kubelet is played, so images, volumes and limits have no
//! effect.

use super::{MEET, SAME_OUTPUT};

#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = "ON='--on k8s --image tools --worker-mem 1G'; jobs_left() { kubectl get jobs,pods -o name; }";
    super::check(Some("with-kubernetes"), &format!("{setup}\n{script}"), expected);
}

#[test]
#[ignore = "needs Kubernetes"]
fn all_pods_take_part_and_follow_the_template() {
    let template = r#"
        printf 'apiVersion: v1\nkind: Pod\nmetadata: {name: any}\nspec:\n  containers:\n  - {name: own, image: tools, env: [{name: FROM, value: template}]}\n' > pod.yaml
        echo in > 'a"$(b).wav'; tripod map -q --on k8s --worker-mem 1G --pod-template pod.yaml --send {} --return {.}.opus 'echo $FROM $(cat {}) > {.}.opus' ::: *.wav
        cat *.opus"#;
    check(&format!("ON+=' --workers 3'{MEET}{SAME_OUTPUT}{template}"), "3\ntemplate in\n");
}

#[test]
#[ignore = "needs Kubernetes"]
fn an_eviction_a_quota_a_missing_image_and_a_killed_client_are_survived_or_explained() {
    let script = r#"
        admin() { kubectl --kubeconfig $FLEET_DIR/admin "$@" > /dev/null; }
        start tripod map -q --rerun $ON '[ -e began ] || { : > began; sleep 1000; }; echo {}' ::: again; await '[ -e began ]'
        pod=$(kubectl get pods -o jsonpath='{.items[0].metadata.name}')
        echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"}}' | admin create --raw /api/v1/namespaces/default/pods/$pod/eviction -f -
        wait $client; echo $?; await '[ -z "$(jobs_left)" ]'

        admin create quota none --hard pods=0; await 'kubectl get quota none | grep -q 0/0'
        start tripod map -q $ON echo ::: admitted 2> said; await 'grep -q "exceeded quota" said'; admin delete quota none; wait $client

        tripod map $ON --image missing --silence 4s true ::: 1 2>&1 | tail -n 1; echo ${PIPESTATUS[0]}

        rm began; start tripod map $ON --worker-cpus 2 --workers 4 ': > began; sleep 1000; : {}' ::: $(seq 20) 2> said
        await '[ -e began ] && grep -q "Insufficient cpu" said'; kill -9 $client $(pgrep -P $client)"#;
    let missing = "tripod: stopped: there is no worker, and none can come (k8s: ImagePullBackOff; --image, --pod-template and --engine-arg change the pod)\n1\n";
    check(script, &format!("again\n0\nadmitted\n{missing}"));
}

#[test]
#[ignore = "needs Kubernetes"]
fn a_run_stays_in_its_namespace_when_the_user_switches_to_another() {
    let script = r#"
        switch() { kubectl config set-context --current --namespace $1 > /dev/null; }
        start tripod map -q --on k8s --image tools --worker-mem 900G true ::: 1; await '[ "$(jobs_left)" ]'
        switch other; kill $client; wait $client; switch default; kubectl get jobs -o name | wc -l"#;
    check(script, "0\n");
}

#[test]
#[ignore = "needs Kubernetes"]
fn the_default_pod_fits_a_strict_namespace_and_an_early_eviction_is_survived() {
    let script = r#"
        admin() { kubectl --kubeconfig $FLEET_DIR/admin "$@" > /dev/null 2>&1; }
        admin cordon n1 n2 n3; start tripod map -q $ON echo ::: evicted 2> said; await 'grep -q unschedulable said'
        admin delete pods --all; admin uncordon n1 n2 n3; wait $client; await '[ -z "$(jobs_left)" ]'

        admin label namespace default pod-security.kubernetes.io/enforce=restricted
        echo '{"apiVersion":"v1","kind":"LimitRange","metadata":{"name":"small"},"spec":{"limits":[{"type":"Container","max":{"cpu":"1"}}]}}' | admin create -f -
        tripod map --json $ON true ::: 1 2> said | jq '.jobs // empty'; grep -o 'run as user 65534' said
        tripod map -q $ON --worker-cpus 2 true ::: 1 2>&1 | tail -n 1 | grep -o 'ask for less with --worker-cpus'
        printf 'apiVersion: v1\nkind: Pod\nmetadata: {name: any}\nspec: {hostPID: true, containers: [{name: own}]}\n' > pod.yaml
        tripod map -q $ON --pod-template pod.yaml true ::: 1 2>&1 | grep -o 'hostPID=true' | uniq"#;
    check(script, "evicted\n1\nrun as user 65534\nask for less with --worker-cpus\nhostPID=true\n");
}

#[test]
#[ignore = "needs Kubernetes"]
fn commands_outlast_an_outage_of_the_api_server() {
    let script = r#"
        mkdir bin; printf '#!/bin/sh\n[ -e %s/down ] && { echo refused >&2; exit 1; }; exec %s "$@"\n' $PWD $(command -v kubectl) > bin/kubectl; chmod +x bin/kubectl
        PATH=$PWD/bin:$PATH start tripod map -qk $ON -j 1 --workers 1 'echo >> began; until [ -e go ]; do sleep 0.1; done; echo {}' ::: 1 2 2> said
        await '[ -e began ]'; : > down; pkill -9 -x kubectl; await 'grep -q "cannot reach" said'; sleep 8; rm down; : > go
        wait $client; echo $? $(wc -l < began)"#;
    check(script, "1\n2\n0 2\n");
}

#[test]
#[ignore = "needs Kubernetes"]
fn the_default_pod_shrinks_until_a_node_has_room() {
    let script = r#"tripod map -q --on k8s --image tools --silence 12s echo ::: ran 2> said
        grep -oE 'a worker asks for 4 GiB, which --worker-mem changes|workers get .*' said"#;
    check(
        script,
        "ran\na worker asks for 4 GiB, which --worker-mem changes\nworkers get 2 GiB\nworkers get 1 GiB\n",
    );
}

#[test]
#[ignore = "needs Kubernetes"]
fn a_kuberc_can_refuse_the_login_and_changes_no_other_call() {
    let script = r#"
        export HOME=$PWD; mkdir .kube
        kuberc() { echo '{"apiVersion":"kubectl.config.k8s.io/v1beta1","kind":"Preference",'"$1}" > .kube/kuberc; }
        default() { printf '{"command":"%s","options":[{"name":"%s","default":"%s"}]}' "$@"; }
        kuberc '"defaults":['"$(default delete interactive true),$(default create dry-run server),$(default exec container other)]"
        timeout 100 tripod map -q $ON echo ::: ran
        start tripod map -q --on k8s --image tools --worker-mem 900G true ::: 1; await '[ "$(jobs_left)" ]'
        kill $client; wait $client; kubectl get jobs -o name | wc -l

        kuberc '"defaults":['"$(default api-versions user unknown)]"; tripod map -q $ON true ::: 1; echo $?"#;
    check(script, "ran\n0\n2\n");
}
