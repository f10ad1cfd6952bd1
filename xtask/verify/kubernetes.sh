#!/usr/bin/env bash
# Gives the manifest of the cluster guide to a real API server of Kubernetes, in a namespace with the strictest rules for
# pods. Its controller must create all pods although none is ready. No pod runs; the tests of the cluster run their command.
#
# Needs etcd, kube-apiserver, kube-controller-manager, kubectl, openssl and ip. Run it from the root of the checkout.
set -euo pipefail

# In a network and with process IDs of its own, so that nothing is reached and nothing is left.
if (($$ != 1)); then
    folder="$(mktemp -d)"
    trap 'rm -rf "$folder"' EXIT
    unshare --map-root-user --net --pid --mount-proc --kill-child bash "$0" "$folder"
    exit
fi
manifest="$PWD/docs/guide/tripod-cluster.yaml"
cd "$1"
export HOME="$1" KUBECONFIG="$1/config" NO_PROXY=127.0.0.1 PATH="$PATH:/usr/sbin"
ip link set lo up

eventually() {
    until "$@" >last.log 2>&1; do
        if ((SECONDS > 150)); then
            tail ./*.log
            echo "kubernetes.sh: in vain: $*" >&2
            exit 1
        fi
        sleep 1
    done
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out certificate \
    -subj /CN=verify/O=system:masters -addext subjectAltName=IP:127.0.0.1 2>openssl.log
kubectl config set-cluster verify --server https://127.0.0.1:6443 --certificate-authority certificate
kubectl config set-credentials verify --client-certificate certificate --client-key key
kubectl config set-context verify --cluster verify --user verify
kubectl config use-context verify

etcd --unsafe-no-fsync >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.0.0.1 \
    --endpoint-reconciler-type none --service-cluster-ip-range 10.1.0.0/24 --client-ca-file certificate \
    --tls-cert-file certificate --tls-private-key-file key --service-account-issuer verify \
    --service-account-key-file certificate --service-account-signing-key-file key >api.log 2>&1 &
eventually kubectl get --raw /readyz
kube-controller-manager --kubeconfig config --controllers statefulset,serviceaccount --leader-elect=false \
    --secure-port 0 >controller.log 2>&1 &
eventually kubectl get serviceaccount default

kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
kubectl apply --validate=strict --warnings-as-errors --filename "$manifest"
eventually kubectl get pod/tripod-{0,1,2} persistentvolumeclaim/data-tripod-{0,1,2}

# These are the names that the pods get in the DNS.
names="$(kubectl get pods --output 'jsonpath={range .items[*]}{.spec.hostname}.{.spec.subdomain},{end}')"
grep -F -- "--peers=${names%,}" "$manifest"
[[ "$(kubectl get service tripod-members --output 'jsonpath={.spec.publishNotReadyAddresses}')" == true ]]
echo "kubernetes.sh: the manifest is accepted, and its three pods exist"
