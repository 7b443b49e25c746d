//! What `deploy/` starts on Kubernetes and with Compose, as plain processes: arguments, environment, files, probes and
//! hooks are read from there. Each pod has an address of its own in 127.0.0.0/8, so that ports stay as they are.
//! Where the system allows a private mount namespace, the names of services are resolved from a hosts file of the pod.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use remoting::clock;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{self, PATIENCE, Process, a_moment, workspace};

const NAMESPACE: &str = "ferromq";
/// Where pods see what `deploy/secrets` has made.
const SECRETS: &str = "/run/secrets/ferromq";
/// The log's files are made as large as they may become.
const SMALL_FILES: (&str, &str) = ("FERROMQ_BROKER__MAPPED_FILE_SIZE_COMMIT_LOG", "16777216");

/// Makes `unshare` run a command with the file `hosts` of its working directory as the hosts file of a private mount namespace.
const WITH_HOSTS: [&str; 5] =
    ["-rm", "sh", "-c", r#"mount --bind hosts /etc/hosts && exec "$@""#, "sh"];
static HAS_NAMESPACES: LazyLock<bool> = LazyLock::new(|| {
    let trial = || {
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("hosts"), "")?;
        Command::new("unshare").args(WITH_HOSTS).arg("true").current_dir(&folder).output()
    };
    trial().is_ok_and(|output| output.status.success())
});

/// The pods of a namespace, or the services of a Compose file.
#[derive(Debug)]
pub struct Pods {
    pub all: Vec<Pod>,
    _folder: TempDir,
    _reservation: TcpListener,
}

/// One pod, which may be stopped and started again as often as one likes.
#[derive(Debug)]
pub struct Pod {
    /// The Deployment or StatefulSet that it belongs to.
    pub owner: String,
    pub component: String,
    pub ip: IpAddr,
    container: Value,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    home: PathBuf,
    grace: Duration,
    process: Option<Process>,
}

impl Pods {
    /// Reads the manifests and starts all pods at once, as Kubernetes does. `secrets` is the folder of what Secrets hold, if
    /// there are any.
    pub fn start(secrets: Option<&Path>) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let objects = objects()?;
        let (net, reservation) = network()?;
        let mut pods = Vec::new();
        for (at, owner) in objects.iter().filter(|it| !it["spec"]["template"].is_null()).enumerate()
        {
            let replicas = owner["spec"]["replicas"].as_u64().context("replicas are missing")?;
            for index in 0..replicas {
                let ip = address(net, at, index);
                pods.push((owner, index, ip));
            }
        }
        let (names, hosts) = names(&objects, &pods);
        let mut all = Vec::new();
        for (owner, index, ip) in &pods {
            let home = folder.path().join(format!("{}-{index}", text(&owner["metadata"]["name"])));
            fs::create_dir_all(&home)?;
            if *HAS_NAMESPACES {
                fs::write(home.join("hosts"), &hosts)?;
            }
            all.push(Pod::new(owner, *index, *ip, home, &names, &objects, secrets)?);
        }
        for pod in &mut all {
            pod.start()?;
        }
        Ok(Self { all, _folder: folder, _reservation: reservation })
    }

    /// Starts the services of the Compose file, each once, with the folder that `FERROMQ_SECRETS` would name.
    pub fn compose(secrets: Option<&Path>) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let file = documents(&workspace().join("deploy/compose.yaml"))?;
        let services = file[0]["services"].as_object().context("there are no services")?;
        let (net, reservation) = network()?;
        let names: Vec<(&String, String)> = services
            .keys()
            .enumerate()
            .map(|(at, name)| (name, address(net, at, 0).to_string()))
            .collect();
        let mut all = Vec::new();
        for (at, (name, service)) in services.iter().enumerate() {
            let home = folder.path().join(name);
            fs::create_dir(&home)?;
            let ip = address(net, at, 0);
            let local = |text: &str| {
                let text = text.replace("0.0.0.0", &ip.to_string());
                let text = text.replace("/var/lib/ferromq", &home.display().to_string());
                names.iter().fold(text, |text, (name, ip)| {
                    text.replace(&format!("{name}:"), &format!("{ip}:"))
                })
            };
            // A value that is the name of a service is where that is. It may be a broker's name as well.
            let value = |text: &str| match names.iter().find(|(name, _)| text == name.as_str()) {
                Some((_, ip)) => ip.clone(),
                None => local(text),
            };
            let said = service["environment"].as_object().into_iter().flatten();
            let mut environment = settings(secrets.filter(|_| !service["env_file"].is_null()))?;
            environment.extend(said.map(|(key, it)| (key.clone(), value(text(it)))));
            let mut pod = Pod {
                owner: name.clone(),
                component: name.clone(),
                ip: ip.into(),
                container: Value::Null,
                arguments: items(&service["command"]).map(|it| local(text(it))).collect(),
                environment,
                home: home.clone(),
                grace: Duration::from_secs(10),
                process: None,
            };
            pod.start()?;
            all.push(pod);
        }
        Ok(Self { all, _folder: folder, _reservation: reservation })
    }

    /// Where all pods of a component listen at this port.
    pub fn addresses(&self, component: &str, port: u16) -> String {
        let pods = self.all.iter().filter(|pod| pod.component == component);
        let addresses: Vec<String> =
            pods.map(|pod| SocketAddr::new(pod.ip, port).to_string()).collect();
        addresses.join(";")
    }
}

impl Pod {
    fn new(
        owner: &Value,
        index: u64,
        ip: Ipv4Addr,
        home: PathBuf,
        names: &[(String, String)],
        objects: &[Value],
        secrets: Option<&Path>,
    ) -> Result<Self> {
        let pod = &owner["spec"]["template"];
        let container = pod["spec"]["containers"][0].clone();
        let name = format!("{}-{index}", text(&owner["metadata"]["name"]));
        // What the pod would see there: its own folders, itself behind all of its addresses, and others by their names.
        let mut seen = vec![("0.0.0.0".to_owned(), ip.to_string())];
        for mount in items(&container["volumeMounts"]) {
            let volume = text(&mount["name"]);
            let path = text(&mount["mountPath"]);
            seen.push((path.to_owned(), home.join(volume).display().to_string()));
        }
        seen.extend(names.iter().cloned());
        let local = |text: &str| {
            seen.iter().fold(text.to_owned(), |text, (there, here)| text.replace(there, here))
        };
        for mount in items(&container["volumeMounts"]) {
            let folder = home.join(text(&mount["name"]));
            fs::create_dir_all(&folder)?;
            let volume = items(&pod["spec"]["volumes"]).find(|it| it["name"] == mount["name"]);
            let Some(map) = volume.and_then(|it| it["configMap"]["name"].as_str()) else {
                continue;
            };
            for (file, content) in config_map(objects, map).context("a ConfigMap is missing")? {
                fs::write(folder.join(file), local(text(content)))?;
            }
        }
        let reads = items(&container["envFrom"]).any(|it| it["secretRef"]["name"] == "ferromq")
            && items(&container["volumeMounts"]).any(|it| it["mountPath"] == SECRETS);
        let secret = settings(secrets.filter(|_| reads))?;
        let mut environment: Vec<(String, String)> = Vec::new();
        for source in items(&container["envFrom"]) {
            let map = config_map(objects, text(&source["configMapRef"]["name"]));
            environment.extend(
                map.into_iter().flatten().map(|(name, it)| (name.clone(), text(it).to_owned())),
            );
        }
        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => name.clone(),
                Some("metadata.namespace") => NAMESPACE.to_owned(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => index.to_string(),
                Some(other) => anyhow::bail!("{name}: nobody knows here what {other} is"),
                None => environment
                    .iter()
                    .fold(text(&variable["value"]).to_owned(), |value, (name, known)| {
                        value.replace(&format!("$({name})"), known)
                    }),
            };
            environment.push((text(&variable["name"]).to_owned(), value));
        }
        for (_, value) in &mut environment {
            *value = local(value);
        }
        environment.extend(secret);
        let grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
        Ok(Self {
            owner: text(&owner["metadata"]["name"]).to_owned(),
            component: text(&pod["metadata"]["labels"]["app.kubernetes.io/component"]).to_owned(),
            ip: ip.into(),
            arguments: items(&container["args"]).map(|it| local(text(it))).collect(),
            container,
            environment,
            home,
            grace: Duration::from_secs(grace),
            process: None,
        })
    }

    pub fn start(&mut self) -> Result<()> {
        self.start_program(cluster::ferromq())
    }

    /// Starts it as with another image.
    pub fn start_program(&mut self, mut command: Command) -> Result<()> {
        if self.home.join("hosts").exists() {
            let inner = std::mem::replace(&mut command, Command::new("unshare"));
            command.args(WITH_HOSTS).arg(inner.get_program()).args(inner.get_args());
            command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
            // Lets glibc return every address of a name in the file.
            command.env("RESOLV_MULTI", "on");
        }
        command.args(&self.arguments).current_dir(&self.home);
        command.envs(self.environment.iter().cloned()).envs([SMALL_FILES]);
        self.process = Some(Process::start(command)?);
        Ok(())
    }

    /// Runs the hook, tells it to end, and does not wait longer than the kubelet.
    pub fn stop(&mut self) -> Result<()> {
        let begun = clock::instant();
        let hook = &self.container["lifecycle"]["preStop"];
        if !hook.is_null() {
            let seconds =
                hook["sleep"]["seconds"].as_u64().context("only `sleep` is known here")?;
            std::thread::sleep(Duration::from_secs(seconds));
        }
        let mut process = self.process.take().context("it does not run")?;
        process.terminate()?;
        let ended = process.ended()?;
        let took = begun.elapsed();
        ensure!(ended.success(), "{} ended with {ended}:\n{}", self.owner, process.said());
        ensure!(
            took < self.grace,
            "{} took {took:?} to end and would have been killed",
            self.owner
        );
        Ok(())
    }

    /// Waits until the probe says yes, and that the process lives on meanwhile.
    pub fn until(&mut self, probe: &str) -> Result<()> {
        let begun = clock::instant();
        loop {
            let answer = self.ask(probe);
            if answer.as_ref().is_ok_and(|answer| answer.starts_with("HTTP/1.1 200 ")) {
                return Ok(());
            }
            let condition = self.process.as_mut().map(Process::condition).unwrap_or_default();
            ensure!(
                begun.elapsed() < 2 * PATIENCE && condition.contains("still runs"),
                "{} {}: {probe}: {answer:?}\n{condition}",
                self.owner,
                self.ip
            );
            a_moment();
        }
    }

    fn ask(&self, probe: &str) -> Result<String> {
        let get = &self.container[probe]["httpGet"];
        let port = items(&self.container["ports"]).find(|port| port["name"] == get["port"]);
        let port = port.and_then(|port| port["containerPort"].as_u64()).context("no such port")?;
        let timeout = Duration::from_secs(1);
        let mut stream =
            TcpStream::connect_timeout(&SocketAddr::new(self.ip, port as u16), timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        write!(stream, "GET {} HTTP/1.1\r\nconnection: close\r\n\r\n", text(&get["path"]))?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

fn config_map<'o>(objects: &'o [Value], name: &str) -> Option<&'o serde_json::Map<String, Value>> {
    let map = objects.iter().find(|it| it["kind"] == "ConfigMap" && it["metadata"]["name"] == name);
    map?["data"].as_object()
}

/// The variables in a folder that `deploy/secrets` has made, after those of an open cluster.
fn settings(folder: Option<&Path>) -> Result<Vec<(String, String)>> {
    let mut written = fs::read_to_string(workspace().join("deploy/open.env"))?;
    if let Some(folder) = folder {
        let here = folder.join("files").display().to_string();
        written += &fs::read_to_string(folder.join("settings.env"))?.replace(SECRETS, &here);
    }
    let pairs = written
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once('='));
    Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// The objects that `kubectl apply -k` makes.
fn objects() -> Result<Vec<Value>> {
    let folder = workspace().join("deploy/kubernetes/base");
    let list = documents(&folder.join("kustomization.yaml"))?;
    let files = items(&list[0]["resources"]).map(|file| documents(&folder.join(text(file))));
    let mut objects = files.collect::<Result<Vec<_>>>()?.concat();

    for generator in items(&list[0]["configMapGenerator"]) {
        let mut data = BTreeMap::new();
        for file in items(&generator["files"]).map(text) {
            data.insert(file, fs::read_to_string(folder.join(file))?);
        }
        let literals = items(&generator["literals"]).filter_map(|it| text(it).split_once('='));
        data.extend(literals.map(|(name, value)| (name, value.to_owned())));

        let metadata = json!({"name": generator["name"]});
        objects.push(json!({"kind": "ConfigMap", "metadata": metadata, "data": data}));
    }
    Ok(objects)
}

fn documents(path: &Path) -> Result<Vec<Value>> {
    let written = fs::read_to_string(path)?;
    serde_saphyr::from_str_multiple(&written).with_context(|| path.display().to_string())
}

/// Reserves the addresses 127.N.0.0/16 against other tests, until the listener is dropped.
fn network() -> Result<(u8, TcpListener)> {
    let reserve = |net| Some((net, TcpListener::bind((address(net, 255, 0), 9876)).ok()?));
    // The pods of a test that was killed can still hold the first networks.
    let mut nets = (20..220).cycle().skip(std::process::id() as usize % 200).take(200);
    nets.find_map(reserve).context("no loopback network is free")
}

fn address(network: u8, owner: usize, index: u64) -> Ipv4Addr {
    Ipv4Addr::new(127, network, owner as u8, index as u8 + 1)
}

/// Returns the names to replace with addresses, and a hosts file in which each service has the addresses of its pods. The name
/// of a single pod is replaced, because clients outside the pods have to reach it.
fn names(objects: &[Value], pods: &[(&Value, u64, Ipv4Addr)]) -> (Vec<(String, String)>, String) {
    let mut names = Vec::new();
    let mut hosts = "127.0.0.1 localhost\n".to_owned();
    for (owner, index, ip) in pods {
        let service = format!("{}-{index}-internal", text(&owner["metadata"]["name"]));
        names.push((format!("{service}.{NAMESPACE}.svc.cluster.local"), ip.to_string()));
    }
    // A full name stands for the same pods as the short one, which is handled below.
    names.push((format!(".{NAMESPACE}.svc.cluster.local:"), ":".to_owned()));

    for service in objects.iter().filter(|it| it["kind"] == "Service") {
        let selector: BTreeMap<_, _> =
            service["spec"]["selector"].as_object().into_iter().flatten().collect();
        let behind = pods.iter().filter(|(owner, ..)| {
            let labels = &owner["spec"]["template"]["metadata"]["labels"];
            selector.iter().all(|(label, value)| labels[label.as_str()] == **value)
        });
        let behind: Vec<Ipv4Addr> = behind.map(|(.., ip)| *ip).collect();
        if *HAS_NAMESPACES {
            let name = text(&service["metadata"]["name"]);
            hosts.extend(behind.iter().map(|ip| format!("{ip} {name}\n")));
            continue;
        }
        for port in items(&service["spec"]["ports"]) {
            let name = format!("{}:{}", text(&service["metadata"]["name"]), port["port"]);
            let all: Vec<String> =
                behind.iter().map(|ip| format!("{ip}:{}", port["port"])).collect();
            names.push((name, all.join(";")));
        }
    }
    (names, hosts)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
