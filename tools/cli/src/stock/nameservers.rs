//! `mqadmin` commands for nameservers: settings, key-value configuration, and the write permission of brokers.

use protocol::header::route::{
    AddWritePermOfBroker, DeleteKvConfig, GetKvConfig, PutKvConfig, WipeWritePermOfBroker,
};
use protocol::request::RequestCode;

use super::call::{Call, plain};
use super::java;
use crate::failure::Failure;

/// The key-value namespace in which nameservers store the queues of ordered topics.
pub(super) const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// Sets a key in all nameservers.
pub(super) async fn put_key(
    call: &Call<'_>,
    namespace: &str,
    key: &str,
    value: &str,
) -> Result<(), Failure> {
    let request = PutKvConfig {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        value: value.to_owned(),
    };
    for nameserver in &call.cluster.nameservers {
        call.cluster.ask(nameserver, &request).await?;
    }
    Ok(())
}

async fn delete_key(call: &Call<'_>, namespace: &str, key: &str) -> Result<(), Failure> {
    let request = DeleteKvConfig { namespace: namespace.to_owned(), key: key.to_owned() };
    for nameserver in &call.cluster.nameservers {
        call.cluster.ask(nameserver, &request).await?;
    }
    Ok(())
}

pub(super) async fn put(call: &mut Call<'_>) -> Result<(), Failure> {
    put_key(call, &call.need("s"), &call.need("k"), &call.need("v")).await?;
    writeln!(call.out, "create or update kv config to namespace success.")?;
    Ok(())
}

pub(super) async fn delete(call: &mut Call<'_>) -> Result<(), Failure> {
    delete_key(call, &call.need("s"), &call.need("k")).await?;
    writeln!(call.out, "delete kv config from namespace success.")?;
    Ok(())
}

pub(super) async fn order(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    match call.need("m").as_str() {
        "get" => {
            let asked = GetKvConfig { namespace: ORDER_NAMESPACE.to_owned(), key: topic.clone() };
            let value = call.cluster.ask_nameserver(&asked).await?.0.value;
            write!(
                call.out,
                "get orderConf success. topic=[{topic}], orderConf=[{}] ",
                java::or_null(value)
            )?;
        }
        "put" => {
            let value = call.get("v").filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| plain("please set orderConf with option -v."))?;
            put_key(call, ORDER_NAMESPACE, &topic, &value).await?;
            write!(call.out, "update orderConf success. topic=[{topic}], orderConf=[{value}]")?;
        }
        "delete" => {
            delete_key(call, ORDER_NAMESPACE, &topic).await?;
            write!(call.out, "delete orderConf success. topic=[{topic}]")?;
        }
        _ => return call.usage(),
    }
    Ok(())
}

pub(super) async fn wipe_write(call: &mut Call<'_>) -> Result<(), Failure> {
    let broker = call.need("b");
    for nameserver in call.cluster.nameservers.clone() {
        let request = WipeWritePermOfBroker { broker_name: broker.clone() };
        let done =
            call.cluster.ask(&nameserver, &request).await.map(|(reply, _)| reply.wipe_topic_count);
        tell(call, "wipe", &broker, &nameserver, done)?;
    }
    Ok(())
}

pub(super) async fn add_write(call: &mut Call<'_>) -> Result<(), Failure> {
    let broker = call.need("b");
    for nameserver in call.cluster.nameservers.clone() {
        let request = AddWritePermOfBroker { broker_name: broker.clone() };
        let done =
            call.cluster.ask(&nameserver, &request).await.map(|(reply, _)| reply.add_topic_count);
        tell(call, "add", &broker, &nameserver, done)?;
    }
    Ok(())
}

fn tell(
    call: &mut Call<'_>,
    what: &str,
    broker: &str,
    nameserver: &str,
    done: Result<i32, admin::Error>,
) -> Result<(), Failure> {
    write!(call.out, "{what} write perm of broker[{broker}] in name server[{nameserver}] ")?;
    match done {
        Ok(topics) => writeln!(call.out, "OK, {topics}")?,
        Err(failure) => {
            writeln!(call.out, "Failed")?;
            call.complain(failure)?;
        }
    }
    Ok(())
}

pub(super) async fn settings(call: &mut Call<'_>) -> Result<(), Failure> {
    call.print_settings(&call.cluster.nameservers.clone(), RequestCode::GetNamesrvConfig).await
}

pub(super) async fn set(call: &mut Call<'_>) -> Result<(), Failure> {
    let key = call.need("k");
    let value = call.need("v");
    for nameserver in &call.cluster.nameservers {
        call.cluster.set(nameserver, RequestCode::UpdateNamesrvConfig, &key, &value).await?;
    }
    let named = if call.has("n") { java::list(&call.cluster.nameservers) } else { String::new() };
    writeln!(call.out, "update name server config success!{named}\n{key} : {value}")?;
    Ok(())
}
