//! Encodes the versions of responses that Kafka 4 has removed, and that `kafka-protocol` therefore
//! lacks.

use bytes::BufMut as _;
use kafka_core::context::{Encode as _, Frame};
use kafka_protocol::messages::{
    CreateAclsResponse, CreateTopicsResponse, DeleteAclsResponse, DeleteTopicsResponse,
    DescribeAclsResponse, DescribeConfigsResponse, DescribeLogDirsResponse, ListOffsetsResponse,
    OffsetCommitResponse, OffsetFetchResponse,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Message};

use crate::configs::FROM_DEFAULT;

/// Encodes a response in any version. `put_old` writes the body of a removed one.
pub(crate) fn frame<R: Message + Encodable + HeaderVersion>(
    response: R,
    correlation: i32,
    version: i16,
    put_old: fn(&mut Vec<u8>, &R, i16),
) -> kafka_wire::Result<Frame> {
    if version >= R::VERSIONS.min {
        return response.frame(correlation, version);
    }
    let mut out = correlation.to_be_bytes().to_vec();
    put_old(&mut out, &response, version);
    Ok(vec![out.into()])
}

pub(crate) fn list_offsets(out: &mut Vec<u8>, response: &ListOffsetsResponse, _version: i16) {
    put_array(out, &response.topics, |out, topic| {
        put_string(out, Some(&topic.name));
        put_array(out, &topic.partitions, |out, partition| {
            out.put_i32(partition.partition_index);
            out.put_i16(partition.error_code);
            let offset = Some(partition.offset).filter(|offset| *offset >= 0);
            put_array(out, offset.as_slice(), |out, offset| out.put_i64(*offset));
        });
    });
}

pub(crate) fn offset_commit(out: &mut Vec<u8>, response: &OffsetCommitResponse, _version: i16) {
    put_array(out, &response.topics, |out, topic| {
        put_string(out, Some(&topic.name));
        put_array(out, &topic.partitions, |out, partition| {
            out.put_i32(partition.partition_index);
            out.put_i16(partition.error_code);
        });
    });
}

pub(crate) fn offset_fetch(out: &mut Vec<u8>, response: &OffsetFetchResponse, _version: i16) {
    put_array(out, &response.topics, |out, topic| {
        put_string(out, Some(&topic.name));
        put_array(out, &topic.partitions, |out, partition| {
            out.put_i32(partition.partition_index);
            out.put_i64(partition.committed_offset);
            put_string(out, partition.metadata.as_deref());
            out.put_i16(partition.error_code);
        });
    });
}

pub(crate) fn create_topics(out: &mut Vec<u8>, response: &CreateTopicsResponse, version: i16) {
    put_array(out, &response.topics, |out, topic| {
        put_string(out, Some(&topic.name));
        out.put_i16(topic.error_code);
        if version >= 1 {
            put_string(out, topic.error_message.as_deref());
        }
    });
}

pub(crate) fn delete_topics(out: &mut Vec<u8>, response: &DeleteTopicsResponse, _version: i16) {
    put_array(out, &response.responses, |out, topic| {
        put_string(out, topic.name.as_ref().map(|name| name.as_str()));
        out.put_i16(topic.error_code);
    });
}

pub(crate) fn describe_configs(
    out: &mut Vec<u8>,
    response: &DescribeConfigsResponse,
    _version: i16,
) {
    out.put_i32(response.throttle_time_ms);
    put_array(out, &response.results, |out, result| {
        out.put_i16(result.error_code);
        put_string(out, result.error_message.as_deref());
        out.put_i8(result.resource_type);
        put_string(out, Some(&result.resource_name));
        put_array(out, &result.configs, |out, entry| {
            put_string(out, Some(&entry.name));
            put_string(out, entry.value.as_deref());
            let is_default = entry.config_source == FROM_DEFAULT;
            out.extend([entry.read_only, is_default, entry.is_sensitive].map(u8::from));
        });
    });
}

pub(crate) fn describe_acls(out: &mut Vec<u8>, response: &DescribeAclsResponse, _version: i16) {
    out.put_i32(response.throttle_time_ms);
    out.put_i16(response.error_code);
    put_string(out, response.error_message.as_deref());
    put_array(out, &response.resources, |out, resource| {
        out.put_i8(resource.resource_type);
        put_string(out, Some(&resource.resource_name));
        put_array(out, &resource.acls, |out, acl| {
            put_string(out, Some(&acl.principal));
            put_string(out, Some(&acl.host));
            out.put_i8(acl.operation);
            out.put_i8(acl.permission_type);
        });
    });
}

pub(crate) fn create_acls(out: &mut Vec<u8>, response: &CreateAclsResponse, _version: i16) {
    out.put_i32(response.throttle_time_ms);
    put_array(out, &response.results, |out, result| {
        out.put_i16(result.error_code);
        put_string(out, result.error_message.as_deref());
    });
}

pub(crate) fn delete_acls(out: &mut Vec<u8>, response: &DeleteAclsResponse, _version: i16) {
    out.put_i32(response.throttle_time_ms);
    put_array(out, &response.filter_results, |out, result| {
        out.put_i16(result.error_code);
        put_string(out, result.error_message.as_deref());
        put_array(out, &result.matching_acls, |out, acl| {
            out.put_i16(acl.error_code);
            put_string(out, acl.error_message.as_deref());
            out.put_i8(acl.resource_type);
            put_string(out, Some(&acl.resource_name));
            put_string(out, Some(&acl.principal));
            put_string(out, Some(&acl.host));
            out.put_i8(acl.operation);
            out.put_i8(acl.permission_type);
        });
    });
}

pub(crate) fn describe_log_dirs(
    out: &mut Vec<u8>,
    response: &DescribeLogDirsResponse,
    _version: i16,
) {
    out.put_i32(response.throttle_time_ms);
    put_array(out, &response.results, |out, directory| {
        out.put_i16(directory.error_code);
        put_string(out, Some(&directory.log_dir));
        put_array(out, &directory.topics, |out, topic| {
            put_string(out, Some(&topic.name));
            put_array(out, &topic.partitions, |out, partition| {
                out.put_i32(partition.partition_index);
                out.put_i64(partition.partition_size);
                out.put_i64(partition.offset_lag);
                out.put_u8(partition.is_future_key.into());
            });
        });
    });
}

fn put_array<T>(out: &mut Vec<u8>, elements: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    out.put_i32(elements.len() as i32);
    for element in elements {
        put(out, element);
    }
}

/// The texts of a response come from requests or are shortened, so their lengths fit.
fn put_string(out: &mut Vec<u8>, text: Option<&str>) {
    out.put_i16(text.map_or(-1, |text| text.len() as i16));
    out.put_slice(text.unwrap_or_default().as_bytes());
}
