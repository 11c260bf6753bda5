"""The files in deploy/ are accepted by their tools, and the nodes that they describe form a cluster."""

import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml
from websockets.sync.client import connect

from tests.ports import free_port
from tests.waiting import wait_until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
PYNORI = [sys.executable, "-m", "pynori"]
DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
IMAGE_ENVIRONMENT = dict(re.findall(r"^ENV (PYNORI_\w+)=(.*)", DOCKERFILE, re.MULTILINE))
IMAGE_ARGUMENTS = json.loads(re.findall(r"^CMD (.*)", DOCKERFILE, re.MULTILINE)[0])
# This script imitates a container: its own /etc/hosts, a read-only root with the writable folder $1, and a user without
# capabilities. It then runs the remaining arguments.
CONTAINED = """mount --bind "$1/hosts" /etc/hosts && mount --bind "$1" "$1" && mount -o remount,bind,ro / && shift &&
exec unshare --user --map-user=10001 "$@" """


def needs(*programs):
    return pytest.mark.skipif(not all(map(shutil.which, programs)), reason=f"needs {', '.join(programs)}")


@contextmanager
def started(command, **options):
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def fetch(url, body=None, method=None, **options):
    """Return the body of the response, or None after any error. An empty body is returned as a space, which is true."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, method=method), **options) as response:
            return response.read() or b" "
    except OSError as error:
        print(url, error, error.read() if isinstance(error, urllib.error.HTTPError) else "")
        return None


@pytest.mark.parametrize("name", ["one_server", "three_zones", "five_nodes", "two_sites"])
def test_a_blueprint_checks_itself(name):
    done = subprocess.run([sys.executable, DEPLOY / f"blueprints/{name}.py"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def compose_nodes():
    """Return the arguments and the environment of each node in compose.yaml, by host name."""
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    return {name: (IMAGE_ARGUMENTS, service["environment"]) for name, service in services.items()}


def kubernetes_nodes():
    """Return the arguments and the environment of each pod by host name, with variables expanded as Kubernetes does."""
    *_, stateful_set = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
    nodes = {}
    for pod in (f"pynori-{number}" for number in range(stateful_set["spec"]["replicas"])):
        fields, values = {"metadata.name": pod, "metadata.namespace": "default"}, {}
        for variable in container["env"]:
            value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            for name, known in values.items():
                value = value.replace(f"$({name})", known)
            values[variable["name"]] = value
        nodes[f"{pod}.pynori.default.svc"] = container["args"], values
    return nodes


@pytest.mark.parametrize("nodes_of", [compose_nodes, kubernetes_nodes])
def test_the_nodes_of_a_manifest_form_a_cluster(nodes_of, tmp_path):
    """The nodes run as local processes, each with a loopback address of its own in place of 0.0.0.0."""
    if subprocess.run(["unshare", "--mount", "unshare", "--user", "true"]).returncode != 0:
        pytest.skip("needs mount and user namespaces")
    nodes, certificates = nodes_of(), tmp_path / "certificates"
    subprocess.run([*PYNORI, "certificate", "create", certificates, "--host", "*.pynori.default.svc"], check=True)
    addresses = {name: f"127.77.{os.getpid() % 250}.{number}" for number, name in enumerate(nodes, 1)}
    with ExitStack() as stack:
        for name, (arguments, environment) in nodes.items():
            (folder := tmp_path / name).mkdir()
            (folder / "hosts").write_text("".join(f"{address} {host}\n" for host, address in addresses.items()))
            own = {"0.0.0.0": addresses[name], "/data": str(folder), "/certificates": str(certificates)}

            def local(text, own=own):
                return re.sub("|".join(map(re.escape, own)), lambda found: own[found[0]], text)

            variables = {key: local(value) for key, value in (IMAGE_ENVIRONMENT | environment).items()}
            command = ["unshare", "--mount", "sh", "-c", CONTAINED, "sh", folder, *PYNORI, *map(local, arguments)]
            stack.enter_context(started(command, env=os.environ | variables | {"TMPDIR": str(folder)}))
        wait_until(lambda: all(fetch(f"http://{address}:8081/readyz") for address in addresses.values()), 120)

        context = ssl.create_default_context(cafile=certificates / "authority.crt")
        context.load_cert_chain(certificates / "admin.pem")
        context.check_hostname = False  # this process does not know the names
        scheme = "https" if nodes_of is kubernetes_nodes else "http"
        first, *_, last = (f"{scheme}://{address}:8080" for address in addresses.values())

        def members():
            return json.loads(fetch(f"{first}/cluster/topology", context=context))["Topology"]["Members"]

        wait_until(lambda: sorted(members().values()) == [f"{scheme}://{name}:8080" for name in nodes], 60)
        wait_until(lambda: fetch(f"{first}/kv/key", b"value", "PUT", context=context), 60)
        assert fetch(f"{last}/kv/key", context=context) == b"value"


@needs("nginx")
def test_a_server_works_behind_nginx(tmp_path):
    """Redirects, encoded slashes, large cookies and bodies, WebSockets and the node's own name pass."""
    inner, outer = free_port(), free_port()
    server = (DEPLOY / "nginx.conf").read_text().replace(":8080", f":{inner}").replace(":8000", f":{outer}")
    folders = "".join(f"{kind}_temp_path {tmp_path};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    settings = f"daemon off; pid {tmp_path}/pid; events {{}} http {{ access_log off; {folders} {server} }}"
    (tmp_path / "nginx.conf").write_text(settings)
    url = f"http://localhost:{outer}/pynori"
    serve = ["serve", f"--url=127.0.0.1:{inner}", f"--rpc-addr=127.0.0.1:{free_port()}", "--run-in-memory"]
    serve += ["--allowed-users=nobody", "--allowed-hosts=db.example"]  # When root starts nginx, it runs as nobody.
    with started([*PYNORI, *serve]), started(["nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf"]):
        wait_until(lambda: fetch(f"{url}/admin/databases?name=Shop", b'{"DatabaseName": "Shop"}', "PUT"), 60)
        large_cookie = urllib.request.Request(f"{url}/databases", headers={"Cookie": "sso=" + "a" * 30_000})
        assert urllib.request.urlopen(large_cookie).status == 200
        assert urllib.request.urlopen(urllib.request.Request(f"{url}/databases", headers={"Host": "db.example"})).read()
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(urllib.request.Request(f"{url}/databases", headers={"Host": "news.example"}))
        assert urllib.request.urlopen(f"{url}/").url == f"{url}/studio/index.html"
        assert json.loads(fetch(f"{url}/topology?name=Shop"))["Nodes"][0]["Url"] == f"http://localhost:{outer}"
        assert fetch(f"{url}/databases/Shop/docs?id=a%26b", json.dumps({"a": "x" * 3_000_000}).encode(), "PUT")
        assert len(fetch(f"http://127.0.0.1:{inner}/databases/Shop/docs?id=a%26b")) > 3_000_000
        wait_until(lambda: fetch(f"{url}/kv/a%2F..%2Fb%25", b"value", "PUT"), 60)
        assert fetch(f"http://127.0.0.1:{inner}/kv/a%2F..%2Fb%25") == b"value"
        with connect(f"ws://127.0.0.1:{outer}/pynori/databases/Shop/changes", proxy=None) as changes:
            changes.send(json.dumps({"CommandId": 7, "Command": "watch-docs"}))
            wait_until(lambda: "Confirm" in changes.recv(30))


@needs("systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path):
    unit = (DEPLOY / "pynori.service").read_text().replace("/opt/pynori/bin/pynori", shlex.join(PYNORI))
    (tmp_path / "pynori.service").write_text(unit)
    done = subprocess.run(["systemd-analyze", "verify", tmp_path / "pynori.service"], capture_output=True, text=True)
    assert done.returncode == 0 and "pynori.service" not in done.stderr, done.stderr


@needs("docker-compose")
def test_compose_accepts_its_file():
    """Debian 12 has Compose 1, which takes the project's name only as an option."""
    first, name, rest = (DEPLOY / "compose.yaml").read_text().partition("\nname: pynori\n")
    assert name
    options = ["--project-name", "pynori", "--project-directory", DEPLOY, "--file", "-"]
    subprocess.run(["docker-compose", *options, "config", "--quiet"], input=f"{first}\n{rest}", text=True, check=True)


@needs("kube-apiserver", "kubectl", "etcd", "openssl")
def test_kubernetes_accepts_the_manifest_without_a_warning(tmp_path):
    etcd, peer, port = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}", free_port()
    key, tokens = tmp_path / "key.pem", tmp_path / "tokens.csv"
    subprocess.run(["openssl", "genrsa", "-out", key], check=True)
    tokens.write_text("secret,admin,1,system:masters\n")
    store = [
        "etcd", f"--data-dir={tmp_path}/etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
        f"--listen-peer-urls={peer}",
    ]  # fmt: skip
    api = [
        "kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none", f"--secure-port={port}", f"--cert-dir={tmp_path}",
        f"--token-auth-file={tokens}", "--service-account-issuer=test", f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
    ]  # fmt: skip

    def kubectl(*arguments):
        login = [f"--server=https://127.0.0.1:{port}", "--token=secret", f"--cache-dir={tmp_path}/cache"]
        trust = f"--certificate-authority={tmp_path}/apiserver.crt"
        return subprocess.run(["kubectl", *login, trust, *arguments], capture_output=True, text=True)

    with started(store, stderr=subprocess.DEVNULL), started(api, stderr=subprocess.DEVNULL) as server:
        label = "label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted"
        wait_until(lambda: kubectl(*label).returncode == 0, 180)
        done = kubectl("apply", "--validate=strict", "--warnings-as-errors", f"--filename={DEPLOY}/kubernetes.yaml")
        server.kill()  # it would wait for its watches
    assert done.returncode == 0 and done.stdout.count("created") == 3, done.stderr
