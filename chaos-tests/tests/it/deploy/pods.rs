//! Tests the lifecycle of a Kubernetes installation under load. The real `helm` submits the chart's objects
//! to a fake API server, and a fake kubelet runs them as processes.
//!
//! The kubelet runs pods as Kubernetes would: with the image as a read-only root file system, as user 65532,
//! with secrets and configuration as mounted files, with a new address on each start, and with one DNS name
//! for all pods. It runs no hooks, init containers or controller: `make test-kubernetes` covers those.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::Mutex;
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{
    Endpoint, NameServer, PrivateNetwork, Process, SaturnBinaries, Signal, eventually, in_private_network,
    now_ms,
};
use serde_json::Value;

use super::apiserver::ApiServer;
use super::{chart, host};
use crate::markdown::{all, page};

const LIMIT: Duration = Duration::from_secs(60);
const NAMESPACE: &str = "metrics";
/// Address of the host, as seen from pods.
const HOST: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 1);

/// Script that prepares a pod's root in its own mount namespace, and then executes the pod's program.
const ENTER: &str = r#"
hostname "$POD"
mount --bind "$ROOTFS" "$ROOTFS"
cd "$VOLUMES"
for volume in *; do
    mount --bind "$volume" "$ROOTFS/$(echo "$volume" | tr . /)"
done
mount -t proc proc "$ROOTFS/proc"
mount --bind "$RESOLV" "$ROOTFS/etc/resolv.conf"
mount -o remount,ro,bind "$ROOTFS"
exec chroot --userspec=65532:65532 "$ROOTFS" /bin/saturn "$@"
"#;

/// Shell functions that replace the image registry, and the parts of the Kubernetes API that the fake server
/// lacks.
const SHELL: &str = r#"
enter=("$@")
make() { test "$1" = image; }
docker() { test "$1" = push; }
helm() { "$HELM" ${*/--create-namespace} --disable-openapi-validation --no-hooks --set topology=pod; }
kubectl() {
    if [[ $* == "exec saturn-0 --namespace metrics -- "* ]]; then "${enter[@]}" "${@:6}"; else "$KUBECTL" "$@"; fi
}
"#;

fn run(command: &str) -> Result<()> {
    host::run(Command::new("sh").args(["-ec", command])).map(drop)
}

/// Runs `helm` and `kubectl` against the API server.
struct Client {
    kubeconfig: PathBuf,
}

impl Client {
    /// Runs `helm` or `kubectl`. Returns its output, or an error if it fails.
    fn run(&self, tool: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(chart::tool("1.35", tool)?);
        command.args(args).args(["--namespace", NAMESPACE, "--kubeconfig"]).arg(&self.kubeconfig);
        let output = command.env("HOME", self.kubeconfig.parent().context("a folder")?).output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "{tool} {args:?}: {said}");
        Ok(said)
    }

    /// Runs commands from the documentation in the repository root. `kubectl exec` enters the first pod.
    fn run_documented(&self, commands: &str, pods: &[Pod]) -> Result<String> {
        let mut shell = Command::new("bash");
        shell
            .args(["-ec", &format!("{SHELL}\n{commands}"), "bash"])
            .args(pods.first().map(Pod::enter).unwrap_or_default());
        shell.env("HELM", chart::tool("1.35", "helm")?).env("KUBECTL", chart::tool("1.35", "kubectl")?);
        shell.env("KUBECONFIG", &self.kubeconfig).env("HOME", self.kubeconfig.parent().context("a folder")?);
        host::run(shell.current_dir(".."))
    }

    /// Installs or upgrades the chart. Values that are not given are kept.
    fn upgrade(&self, values: &[&str]) -> Result<String> {
        let dir = chart::chart_dir().display().to_string();
        let mut args = vec!["upgrade", "--install", "saturn", &dir, "--reuse-values"];
        args.extend(["--disable-openapi-validation", "--no-hooks", "--set=topology=pod"]);
        values.iter().for_each(|value| args.extend(["--set", *value]));
        self.run("helm", &args)
    }
}

struct Pod {
    name: String,
    address: Ipv4Addr,
    environment: Vec<(String, String)>,
    /// The template that the pod was created from. The pod is recreated when the template changes.
    template: Value,
    process: Process,
}

impl Pod {
    fn endpoint(&self) -> Endpoint {
        Endpoint::plain(&format!("http://{}:9090", self.address))
    }

    /// Returns the equivalent of `kubectl exec`. The caller appends the program and its arguments.
    fn enter(&self) -> Vec<String> {
        let variables = self.environment.iter().map(|(name, value)| format!("{name}={value}"));
        let enter = format!(
            "nsenter --target {} --mount --net --root --wd --setuid 65532 --setgid 65532 --",
            self.process.pid()
        );
        let begin = ["env", "--ignore-environment", "PATH=/usr/bin:/bin"].map(str::to_owned);
        begin.into_iter().chain(variables).chain(enter.split(' ').map(str::to_owned)).collect()
    }

    /// Runs `saturnctl` in the pod.
    fn execute(&self, args: &[&str]) -> Result<String> {
        let enter = self.enter();
        let output = Command::new(&enter[0]).args(&enter[1..]).arg("saturnctl").args(args).output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let endpoint = self.endpoint();
        eventually(&format!("{} is ready", self.name), LIMIT, async || {
            self.process.check_running()?;
            let ready = endpoint.get("/-/ready", &[]).await?;
            ensure!(ready.status == 200, "{}", ready.text);
            Ok(Some(()))
        })
        .await
    }

    /// Terminates the pod as Kubernetes does.
    async fn stop(&mut self) -> Result<()> {
        self.process.signal(Signal::Terminate)?;
        let status = self.process.wait_end(LIMIT).await?;
        ensure!(status.success(), "{status}: {}", self.process.log_text());
        Ok(())
    }
}

/// Fake kubelet that runs the pods of the StatefulSet in the API server.
struct Kubelet {
    dir: PathBuf,
    api: ApiServer,
    names: NameServer,
    started: u8,
    pods: Vec<Pod>,
    /// Addresses of the ready pods, to which clients are routed.
    targets: Arc<Mutex<Vec<Ipv4Addr>>>,
}

impl Kubelet {
    fn new(dir: &Path, api: ApiServer, names: NameServer) -> Result<Self> {
        let binaries = SaturnBinaries::locate();
        let of_build = binaries.saturn.parent().context("a folder")?;
        let root = dir.join("rootfs");
        run(&format!("../deploy/image/rootfs.sh {} {}", of_build.display(), root.display()))?;
        std::fs::write(root.join("etc/resolv.conf"), "")?;
        std::fs::write(root.join("etc/hosts"), "127.0.0.1 localhost\n")?;
        std::fs::write(dir.join("resolv.conf"), format!("nameserver {HOST}\n"))?;
        run("mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns")?;
        let (pods, targets) = (Vec::new(), Arc::default());
        Ok(Self { dir: dir.to_owned(), api, names, started: 0, pods, targets })
    }

    fn data_of(&self, pod: &str) -> PathBuf {
        self.dir.join(format!("volumes-{pod}/data"))
    }

    /// Reconciles the pods with the StatefulSet: starts missing pods, stops surplus pods, and then recreates
    /// outdated pods from the last to the first.
    async fn reconcile(&mut self) -> Result<()> {
        let set = self.api.object("statefulsets", NAMESPACE, "saturn").unwrap_or_default();
        let wanted = usize::try_from(set["spec"]["replicas"].as_u64().unwrap_or_default())?;
        let template = &set["spec"]["template"];
        while self.pods.len() > wanted {
            self.pods.pop().context("there is one")?.stop().await?;
        }
        for index in 0..self.pods.len() {
            if self.pods[index].process.ended()?.is_some() {
                self.pods[index] = self.start(index, template)?;
            }
        }
        while self.pods.len() < wanted {
            let pod = self.start(self.pods.len(), template)?;
            self.pods.push(pod);
        }
        self.all_ready().await?;
        for index in
            (0..wanted).rev().filter(|index| self.pods[*index].template != *template).collect::<Vec<_>>()
        {
            self.pods[index].stop().await?;
            self.pods[index] = self.start(index, template)?;
            self.all_ready().await?;
        }
        Ok(())
    }

    /// Waits until all pods are ready. The DNS name resolves to all pods, but clients are routed only to
    /// ready ones.
    async fn all_ready(&mut self) -> Result<()> {
        let addresses: Vec<Ipv4Addr> = self.pods.iter().map(|pod| pod.address).collect();
        self.names.set(addresses.clone());
        for pod in &mut self.pods {
            pod.wait_ready().await?;
        }
        *self.targets.lock() = addresses;
        Ok(())
    }

    /// Starts a pod at a new address.
    fn start(&mut self, index: usize, template: &Value) -> Result<Pod> {
        self.started += 1;
        let (number, name) = (self.started, format!("saturn-{index}"));
        let address = Ipv4Addr::new(10, 244, 0, 10 + number);
        run(&format!(
            "ip netns add pod{number}
             ip link add pod{number} type veth peer name eth0 netns pod{number}
             ip link set pod{number} master pods up
             ip -n pod{number} link set lo up
             ip -n pod{number} address add {address}/24 dev eth0
             ip -n pod{number} link set eth0 up
             ip -n pod{number} route add default via {HOST}"
        ))?;
        let container = &template["spec"]["containers"][0];
        self.mount(&name, &template["spec"])?;
        let environment = environment(container, &name, address)?;
        let args = container["args"].as_array().context("args")?;
        let args = args.iter().map(|arg| arg.as_str().context("text")).collect::<Result<Vec<_>>>()?;
        let mut command = Command::new("ip");
        command
            .args([
                "netns",
                "exec",
                &format!("pod{number}"),
                "unshare",
                "--mount",
                "--uts",
                "sh",
                "-ec",
                ENTER,
                "sh",
            ])
            .args(args)
            // A pod inherits no environment from its host. `PATH` is for the script that enters the pod.
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs(environment.iter().cloned())
            .env("POD", &name)
            .env("ROOTFS", self.dir.join("rootfs"))
            .env("RESOLV", self.dir.join("resolv.conf"))
            .env("VOLUMES", self.dir.join(format!("volumes-{name}")));
        let process = Process::spawn(&name, &mut command, &self.dir.join(format!("{name}-{number}.log")))?;
        Ok(Pod { name, address, environment, template: template.clone(), process })
    }

    /// Creates a pod's volumes, each in a directory named after its mount path. Files belong to root, and are
    /// readable by the pod's group.
    fn mount(&self, pod: &str, spec: &Value) -> Result<()> {
        let volumes = self.dir.join(format!("volumes-{pod}"));
        for mount in spec["containers"][0]["volumeMounts"].as_array().context("mounts")? {
            let path = mount["mountPath"].as_str().context("a path")?.trim_start_matches('/');
            let dir = volumes.join(path.replace('/', "."));
            std::fs::create_dir_all(self.dir.join("rootfs").join(path))?;
            let volume = spec["volumes"].as_array().context("volumes")?;
            let Some(volume) = volume.iter().find(|volume| volume["name"] == mount["name"]) else {
                // The pod's persistent volume.
                if !dir.exists() {
                    std::fs::create_dir_all(&dir)?;
                    std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o2775))?;
                    std::os::unix::fs::chown(&dir, Some(0), Some(65532))?;
                }
                continue;
            };
            let object = match (&volume["configMap"]["name"], &volume["secret"]["secretName"]) {
                (Value::String(name), _) => self.api.object("configmaps", NAMESPACE, name),
                (_, Value::String(name)) => self.api.object("secrets", NAMESPACE, name),
                _ => None,
            };
            std::fs::create_dir_all(&dir)?;
            for (name, content) in files(&object.with_context(|| format!("{volume} leads nowhere"))?)? {
                let file = dir.join(name);
                std::fs::write(&file, content)?;
                std::fs::set_permissions(&file, PermissionsExt::from_mode(0o440))?;
                std::os::unix::fs::chown(&file, Some(0), Some(65532))?;
            }
        }
        Ok(())
    }
}

/// Returns the files of a mounted ConfigMap or Secret.
fn files(object: &Value) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for part in ["data", "stringData"] {
        for (name, content) in object[part].as_object().into_iter().flatten() {
            let text = content.as_str().context("text")?;
            let is_encoded = object["kind"] == "Secret" && part == "data";
            let content = if is_encoded { BASE64.decode(text)? } else { text.into() };
            files.insert(name.clone(), content);
        }
    }
    Ok(files)
}

fn environment(container: &Value, pod: &str, address: Ipv4Addr) -> Result<Vec<(String, String)>> {
    let mut environment: Vec<(String, String)> = Vec::new();
    for variable in container["env"].as_array().context("env")? {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => pod.to_owned(),
            Some("status.podIP") => address.to_string(),
            Some(other) => anyhow::bail!("this kubelet does not know {other}"),
            None => variable["value"].as_str().context("a value")?.replace("$(POD_NAME)", pod),
        };
        environment.push((variable["name"].as_str().context("a name")?.to_owned(), value));
    }
    Ok(environment)
}

/// Writes one sample at a time to any pod that accepts it, as if through a Kubernetes Service.
struct Load {
    stop: Arc<AtomicBool>,
    acked: Arc<AtomicU64>,
    writing: tokio::task::JoinHandle<()>,
}

impl Load {
    fn start(key: String, pods: Arc<Mutex<Vec<Ipv4Addr>>>) -> Self {
        let (stop, acked): (Arc<AtomicBool>, Arc<AtomicU64>) = Default::default();
        let writing = tokio::spawn(write(key, pods, Arc::clone(&stop), Arc::clone(&acked)));
        Self { stop, acked, writing }
    }

    /// Fails unless more samples were acknowledged since the last call.
    fn check_progress(&self, before: &mut u64, step: &str) -> Result<()> {
        let now = self.acked.load(Ordering::Relaxed);
        ensure!(now > *before, "nobody took writes: {step}");
        *before = now;
        Ok(())
    }

    /// Stops writing, and returns the number of acknowledged samples.
    async fn stop(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.writing.await?;
        Ok(self.acked.load(Ordering::Relaxed))
    }
}

async fn write(key: String, pods: Arc<Mutex<Vec<Ipv4Addr>>>, stop: Arc<AtomicBool>, acked: Arc<AtomicU64>) {
    let client = reqwest::Client::builder().timeout(Duration::from_secs(5)).build().expect("a client");
    let mut last_ms = 0;
    while !stop.load(Ordering::Relaxed) {
        last_ms = now_ms().max(last_ms + 1);
        let body = compress(&encode(&[Series::new(&[("__name__", "writes")], &[(last_ms, 1.0)])]));
        let addresses = pods.lock().clone();
        for address in addresses {
            let request = client.post(format!("http://{address}:9090/api/v1/write")).bearer_auth(&key);
            let reply = request.body(body.clone()).send().await;
            if reply.is_ok_and(|reply| reply.status().is_success()) {
                acked.fetch_add(1, Ordering::Relaxed);
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

/// Fails unless a query through each pod finds `acked` samples.
async fn check(pods: &[Pod], key: &str, acked: u64) -> Result<()> {
    for pod in pods {
        let query = format!("http://{}:9090/api/v1/query?query=count_over_time(writes[1h])", pod.address);
        let answer: Value = reqwest::Client::new().get(query).bearer_auth(key).send().await?.json().await?;
        let found = answer["data"]["result"][0]["value"][1].as_str().context(answer.to_string())?;
        ensure!(found.parse::<u64>()? >= acked, "{} finds {found} of {acked}", pod.name);
        ensure!(answer["warnings"].is_null(), "{answer}");
    }
    Ok(())
}

/// Starts an empty fake Kubernetes cluster.
fn kubernetes(dir: &Path, network: &PrivateNetwork) -> Result<(Client, Kubelet)> {
    run(&format!("ip link add pods type bridge; ip address add {HOST}/24 dev pods; ip link set pods up"))?;
    let api = ApiServer::start()?;
    let kubeconfig = dir.join("kubeconfig");
    std::fs::write(&kubeconfig, api.kubeconfig())?;
    let client = Client { kubeconfig };
    client.run(
        "kubectl",
        &[
            "create",
            "secret",
            "generic",
            "saturn-cluster",
            "--from-literal=cluster-secret=what the hook would generate",
        ],
    )?;
    Ok((client, Kubelet::new(dir, api, network.serve_names_at(HOST)?)?))
}

#[test]
fn documented_commands_work() -> Result<()> {
    let page = page("docs/kubernetes.md")?;
    let [install, status, keys] = all(&page, "sh")?;
    in_private_network(async |network| {
        let dir = tempfile::tempdir()?;
        let (client, mut kubelet) = kubernetes(dir.path(), &network)?;
        client.run_documented(install, &[])?;
        kubelet.reconcile().await?;
        let members = client.run_documented(status, &kubelet.pods)?;
        ensure!(members.contains("saturn-2"), "{members}");
        client.run_documented(keys, &kubelet.pods)?;
        let secret = kubelet.api.object("secrets", "monitoring", "saturn-grafana").context("no Secret")?;
        let key = String::from_utf8(files(&secret)?.remove("key").context("no key")?)?;
        kubelet.pods[0].endpoint().with_key(&key).get("/-/whoami", &[]).await?.check(200, "demo")
    })
}

#[test]
fn an_installation_survives_its_lifecycle_without_data_loss() -> Result<()> {
    in_private_network(async |network| {
        let dir = tempfile::tempdir()?;
        let (client, mut kubelet) = kubernetes(dir.path(), &network)?;

        let notes = client.upgrade(&["shutdownDelaySeconds=1", "shards=16"])?;
        ensure!(notes.contains("saturnctl key create"), "{notes}");
        kubelet.reconcile().await.context("install with three")?;
        ensure!(
            kubelet.pods.len() == 3 && kubelet.pods[0].execute(&["doctor"])?.contains("All checks passed.")
        );
        let stranger = kubelet.pods[0].endpoint().get("/api/v1/query", &[("query", "1")]).await?;
        ensure!(stranger.status == 401, "{stranger:?}");
        let scopes = ["--scope", "write", "--scope", "read", "--tenant", "a"];
        let key = kubelet.pods[0].execute(&[&["key", "create", "a test"], &scopes[..]].concat())?;
        let load = Load::start(key.clone(), Arc::clone(&kubelet.targets));
        let mut acked = 0;

        client.upgrade(&["config.log.level=debug"])?;
        kubelet.reconcile().await.context("upgrade")?;
        load.check_progress(&mut acked, "upgrade")?;

        client.upgrade(&["replicas=5"])?;
        kubelet.reconcile().await.context("scale to five")?;
        kubelet.pods[1].execute(&["ring", "join", "saturn-4", "--wait"])?;
        load.check_progress(&mut acked, "scale to five")?;

        kubelet.pods[0].execute(&["ring", "drain", "saturn-4", "--wait", "--yes"])?;
        client.upgrade(&["replicas=4", "drained=true"])?;
        kubelet.reconcile().await.context("scale in to four")?;
        kubelet.pods[0].execute(&["ring", "forget", "saturn-4", "--yes"])?;
        load.check_progress(&mut acked, "scale in to four")?;

        client.upgrade(&["replicas=5"])?;
        kubelet.reconcile().await.context("scale out on the retained volume")?;
        kubelet.pods[1].execute(&["ring", "join", "saturn-4", "--wait"])?;

        kubelet.pods[2].process.kill9()?;
        kubelet.reconcile().await.context("kill a pod")?;
        load.check_progress(&mut acked, "kill a pod")?;

        kubelet.pods[1].process.kill9()?;
        std::fs::remove_dir_all(kubelet.data_of("saturn-1"))?;
        kubelet.reconcile().await.context("lose a volume")?;
        eventually("the samples are on the new volume", LIMIT, async || {
            let metrics = kubelet.pods[0].execute(&["doctor"]);
            ensure!(metrics?.contains("All checks passed."));
            Ok(Some(()))
        })
        .await?;
        load.check_progress(&mut acked, "lose a volume")?;

        client.upgrade(&["config.log.level=warn"])?;
        kubelet.reconcile().await.context("upgrade to what is not wanted")?;
        client.run("helm", &["rollback", "saturn", "--no-hooks"])?;
        kubelet.reconcile().await.context("roll back")?;
        ensure!(kubelet.pods[3].template["metadata"]["annotations"].is_object() && kubelet.pods.len() == 5);
        load.check_progress(&mut acked, "roll back")?;
        let acked = load.stop().await?;
        check(&kubelet.pods, &key, acked).await?;

        // The volumes and the secret outlive the release, so the next release finds all data.
        client.run("helm", &["uninstall", "saturn"])?;
        kubelet.reconcile().await.context("uninstall")?;
        ensure!(kubelet.pods.is_empty());
        let left = client.run("kubectl", &["get", "secrets", "--output", "name"])?;
        ensure!(left.trim() == "secret/saturn-cluster", "{left}");
        client.upgrade(&["shutdownDelaySeconds=1", "shards=16", "replicas=5"])?;
        kubelet.reconcile().await.context("install again")?;
        check(&kubelet.pods, &key, acked).await
    })
}
