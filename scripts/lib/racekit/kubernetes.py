"""Kubernetes: etcd and the control plane as plain processes, containerd and the bridge plugin.

These differ from its defaults, in its favour: crun, no leader election, 200 requests a second for
each component, kube-proxy with nftables and a least period of 100 ms, and no CoreDNS. Volumes exist
before their claims.
"""

from __future__ import annotations

import secrets

from racekit import images
from racekit.box import SERVICE_RANGE, Box
from racekit.client import Address, Api
from racekit.commands import PATIENCE_S, until_accepted
from racekit.engine import Peer
from racekit.manifests import CORE, STORAGE, Manifests, manifest
from tests.support.polling import until

CLIENT = "--kubeconfig /var/kubeconfig --kube-api-qps 200 --kube-api-burst 400"
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{images.PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "/var/cni"
[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "overlayfs"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
BinaryName = "/usr/bin/crun"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "protectKernelDefaults": True,
    "oomScoreAdj": 0,
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "resolvConf": "/etc/resolv.conf",
    "volumePluginDir": "/var/lib/kubelet/volume-plugins",
    "clusterDNS": ["10.43.0.10"],
    "clusterDomain": "cluster.local",
    "kubeAPIQPS": 200,
    "kubeAPIBurst": 400,
    "maxOpenFiles": 20000,
    "authentication": {"anonymous": {"enabled": False}, "webhook": {"enabled": True}},
}
CERTIFICATE = """openssl req -x509 -newkey rsa:2048 -nodes -keyout /var/api.key -out /var/api.crt
    -subj /CN=race -days 2 -addext subjectAltName=DNS:localhost,IP:{}"""
API_SERVER = f"""kube-apiserver --etcd-servers http://127.0.0.1:2379
    --tls-cert-file /var/api.crt --tls-private-key-file /var/api.key
    --token-auth-file /var/tokens.csv --authorization-mode RBAC --profiling=false
    --service-account-key-file /var/api.crt --service-account-signing-key-file /var/api.key
    --service-account-issuer https://kubernetes.default.svc
    --service-cluster-ip-range {SERVICE_RANGE}"""
CONTROLLERS = f"""kube-controller-manager {CLIENT} --secure-port 0 --leader-elect=false
    --service-account-private-key-file /var/api.key --root-ca-file /var/ca.crt
    --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins"""
PROXY = f"""kube-proxy {CLIENT} --proxy-mode nftables --iptables-min-sync-period 100ms
    --conntrack-max-per-core 0 --oom-score-adj 0 --cluster-cidr 10.42.0.0/16"""


class Kubernetes(Manifests, Peer):
    parts = ("deb", "k8s")
    needs = (*Peer.needs, "/usr/lib/cni/bridge", "/usr/bin/openssl")

    def install(self) -> None:
        first, token = self.first, secrets.token_hex(16)
        first.run(*CERTIFICATE.format(first.address).split())
        first.write("tokens.csv", f"{token},race,1,system:masters\n")
        self.api = Api((first.address, 6443), first.netns, first.var / "api.crt", token)
        for host in self.boxes:
            self._configure(host, token)
            self.start(host)
            self._load(host, images.pause_archive())
            self._load(host, images.server_archive())
        until_accepted(lambda: self.api.get(f"{CORE}/serviceaccounts/default"), "the account", 0.3)
        until(lambda: self._ready_nodes() == len(self.boxes), "the nodes are ready", PATIENCE_S)

    def _configure(self, host: Box, token: str) -> None:
        server = f"https://{self.first.address}:6443"
        cluster = {"server": server, "certificate-authority": "/var/ca.crt"}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "race",
            "clusters": [{"name": "race", "cluster": cluster}],
            "users": [{"name": "race", "user": {"token": token}}],
            "contexts": [{"name": "race", "context": {"cluster": "race", "user": "race"}}],
        }
        subnet = f"10.42.{host.number}.0/24"
        ipam = {"type": "host-local", "dataDir": "/run/cni-ipam", "subnet": subnet}
        bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "ipam": ipam}
        host.write("ca.crt", (self.first.var / "api.crt").read_text())
        host.write("kubeconfig", kubeconfig)
        host.write("containerd.toml", CONTAINERD)
        host.write("kubelet.json", KUBELET)
        host.write("cni/race.conflist", {"cniVersion": "1.0.0", "name": "r", "plugins": [bridge]})

    def _load(self, host: Box, archive: bytes) -> None:
        command = "ctr", "--namespace=k8s.io", "images", "import", "-"
        until_accepted(lambda: host.run(*command, stdin=archive), "containerd")

    def _ready_nodes(self) -> int:
        nodes = self.api.get("/api/v1/nodes")["items"]
        return sum(not node["spec"].get("taints") for node in nodes)

    def start(self, host: Box) -> None:
        host.start_daemon("containerd --config /var/containerd.toml")
        if host is self.first:
            host.start_daemon("etcd --data-dir /var/lib/etcd")
            host.start_daemon(f"{API_SERVER} --advertise-address {host.address}")
            # The others start when the API is ready, so that none of them backs off.
            until_accepted(lambda: self.api.get("/readyz"), "kube-apiserver")
            host.start_daemon(CONTROLLERS)
            host.start_daemon(f"kube-scheduler {CLIENT} --secure-port 0 --leader-elect=false")
        files = "--config /var/kubelet.json --kubeconfig /var/kubeconfig"
        host.start_daemon(f"kubelet {files} --node-ip {host.address}")
        host.start_daemon(f"{PROXY} --bind-address {host.address}")

    def title(self) -> str:
        return "Kubernetes {major}.{minor}".format_map(self.api.get("/version"))

    def submit_typical(self, name: str) -> Address:
        folder = {"path": f"/var/volumes/{name}", "type": "DirectoryOrCreate"}
        spec = {"accessModes": ["ReadWriteOnce"], "capacity": STORAGE, "hostPath": folder}
        spec["claimRef"] = {"namespace": "default", "name": name}
        volume = manifest("v1", "PersistentVolume", name, spec=spec)
        self.api.post("/api/v1/persistentvolumes", volume)
        return super().submit_typical(name)
