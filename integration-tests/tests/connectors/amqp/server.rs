//! Starts RabbitMQ, and uses it through the Python client `pika`.

use std::process::Command;

use serde_json::{Value, json};

use crate::contract::{PASSWORD, USER};
use crate::support::{Daemon, Folder, certificates, free_port, installed, run};

const PROGRAMS: &str = "/usr/lib/rabbitmq/bin";
/// The beginning of every script.
const PRELUDE: &str = "
import base64, decimal, json, pika, sys
port, user, password, data = json.load(sys.stdin)
connection = pika.BlockingConnection(pika.ConnectionParameters(
    '127.0.0.1', port, credentials=pika.PlainCredentials(user, password), socket_timeout=120, stack_timeout=120))
channel, result = connection.channel(), None
channel.confirm_delivery()
def declare(queue, arguments=None):
    channel.queue_declare(queue, durable=True, arguments=arguments)
def publish(key, body, exchange='', **properties):
    channel.basic_publish(exchange, key, body, pika.BasicProperties(delivery_mode=2, **properties), mandatory=True)
def peek(queue):
    while (message := channel.basic_get(queue))[0]:
        yield message
";

pub(super) struct RabbitMq {
    pub(super) daemon: Daemon,
    /// Erlang's name service. Without this one, the server would start one that outlives the test.
    _names: Daemon,
    variables: Vec<(&'static str, String)>,
    pub(super) port: u16,
    pub(super) tls_port: u16,
}

impl RabbitMq {
    /// `settings` are further lines of `rabbitmq.conf`.
    pub(super) fn start(settings: &str) -> Self {
        let folder = Folder::new();
        let [port, tls_port, names_port, node_port] = [(); 4].map(|()| free_port());
        let mut names = Command::new("epmd");
        names.args(["-address", "127.0.0.1", "-port", &names_port.to_string()]);
        let names = Daemon::start(Folder::new(), names, names_port);
        certificates().write(&folder);
        let home = folder.path().display();
        let settings = format!(
            "listeners.tcp.1 = 127.0.0.1:{port}\nlisteners.ssl.1 = 127.0.0.1:{tls_port}
             default_user = {USER}\ndefault_pass = {PASSWORD}
             ssl_options.cacertfile = {home}/ca.pem\nssl_options.verify = verify_peer
             ssl_options.certfile = {home}/server.pem\nssl_options.keyfile = {home}/server.key
             auth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = EXTERNAL\nssl_cert_login_from = common_name
             {settings}\n"
        );
        folder.write("rabbitmq.conf", settings.replace("\n             ", "\n"));
        folder.write("plugins", "[rabbitmq_auth_mechanism_ssl].");
        let erlang = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}";
        let variables = vec![
            ("HOME", home.to_string()),
            ("ERL_EPMD_PORT", names_port.to_string()),
            ("RABBITMQ_NODENAME", "test@localhost".to_owned()),
            ("RABBITMQ_DIST_PORT", node_port.to_string()),
            ("RABBITMQ_CONFIG_FILE", format!("{home}/rabbitmq.conf")),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", format!("{home}/plugins")),
            ("RABBITMQ_MNESIA_BASE", format!("{home}/data")),
            ("RABBITMQ_LOG_BASE", format!("{home}/log")),
            ("RABBITMQ_LOGS", "-".to_owned()),
            ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", erlang.to_owned()),
            ("RABBITMQ_CTL_ERL_ARGS", erlang.to_owned()),
        ];
        let mut command = Command::new(format!("{PROGRAMS}/rabbitmq-server"));
        command.envs(variables.clone());
        let daemon = Daemon::start(folder, command, tls_port);
        Self { daemon, _names: names, variables, port, tls_port }
    }

    /// Runs Python statements, which get `data`, and returns their variable `result`.
    #[track_caller]
    pub(super) fn python(&self, script: &str, data: Value) -> Value {
        let script = format!("{PRELUDE}{script}\nconnection.close()\nprint(json.dumps(result))");
        let input = json!([self.port, USER, PASSWORD, data]).to_string();
        let output = run(Command::new(installed("pika/bin/python")).args(["-c", &script]), input);
        serde_json::from_str(&output).unwrap()
    }

    /// The messages of a queue, which stay in it.
    pub(super) fn bodies(&self, queue: &str) -> Vec<String> {
        let script = "result = [body.decode() for _, _, body in peek(data)]";
        serde_json::from_value(self.python(script, json!(queue))).unwrap()
    }

    #[track_caller]
    pub(super) fn control(&self, line: &str) -> String {
        let mut command = self.daemon.folder.command(format!("{PROGRAMS}/rabbitmqctl"));
        run(command.envs(self.variables.clone()).arg("-s").args(line.split(' ')), "")
    }
}
