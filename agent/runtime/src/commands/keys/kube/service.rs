//! Prints a Service that can't be written back, because another one has its address. Only an API server assigns a new one.

use prost::Message;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Defines a message of k8s.io/api/core/v1 that is read from protobuf, and written as JSON.
macro_rules! messages {
    ($($item:item)*) => {$(
        #[derive(Message, Serialize)]
        #[serde(rename_all = "camelCase")]
        $item
    )*};
}

messages! {
    struct Service {
        #[prost(message, required, tag = 1)] metadata: Metadata,
        #[prost(message, required, tag = 2)] spec: Spec,
    }
    struct Metadata {
        #[prost(string, tag = 1)] name: String,
        #[prost(string, tag = 3)] namespace: String,
        #[prost(btree_map = "string, string", tag = 11)] labels: BTreeMap<String, String>,
        #[prost(btree_map = "string, string", tag = 12)] annotations: BTreeMap<String, String>,
    }
    struct Spec {
        #[prost(message, repeated, tag = 1)] ports: Vec<Port>,
        #[prost(btree_map = "string, string", tag = 2)] selector: BTreeMap<String, String>,
        #[prost(string, tag = 3)] #[serde(rename = "clusterIP")] cluster_ip: String,
        #[prost(string, tag = 4)] #[serde(rename = "type")] kind: String,
        #[prost(string, repeated, tag = 5)] #[serde(rename = "externalIPs")] external_ips: Vec<String>,
        #[prost(string, tag = 7)] session_affinity: String,
        #[prost(string, tag = 8)] #[serde(rename = "loadBalancerIP")] load_balancer_ip: String,
        #[prost(string, repeated, tag = 9)] load_balancer_source_ranges: Vec<String>,
        #[prost(string, tag = 11)] external_traffic_policy: String,
        #[prost(int32, tag = 12)] health_check_node_port: i32,
        #[prost(bool, tag = 13)] publish_not_ready_addresses: bool,
        #[prost(message, optional, tag = 14)] session_affinity_config: Option<Affinity>,
        #[prost(string, optional, tag = 17)] ip_family_policy: Option<String>,
        #[prost(string, repeated, tag = 18)] #[serde(rename = "clusterIPs")] cluster_ips: Vec<String>,
        #[prost(string, repeated, tag = 19)] ip_families: Vec<String>,
        #[prost(bool, optional, tag = 20)] allocate_load_balancer_node_ports: Option<bool>,
        #[prost(string, optional, tag = 21)] load_balancer_class: Option<String>,
        #[prost(string, optional, tag = 22)] internal_traffic_policy: Option<String>,
        #[prost(string, optional, tag = 23)] traffic_distribution: Option<String>,
    }
    struct Port {
        #[prost(string, tag = 1)] name: String,
        #[prost(string, tag = 2)] protocol: String,
        #[prost(int32, tag = 3)] port: i32,
        #[prost(message, required, tag = 4)] target_port: NumberOrName,
        #[prost(int32, tag = 5)] node_port: i32,
        #[prost(string, optional, tag = 6)] app_protocol: Option<String>,
    }
    struct Affinity {
        #[prost(message, required, tag = 1)] #[serde(rename = "clientIP")] client_ip: ClientIp,
    }
    struct ClientIp {
        #[prost(int32, tag = 1)] timeout_seconds: i32,
    }
}

#[derive(Message)]
struct NumberOrName {
    #[prost(int32, tag = 2)]
    number: i32,
    #[prost(string, tag = 3)]
    name: String,
}

impl Serialize for NumberOrName {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.name.is_empty() { self.number.serialize(to) } else { self.name.serialize(to) }
    }
}

/// One line of JSON for `kubectl create`, without the addresses that are taken. `body`: the Service in protobuf.
pub(super) fn manifest(body: &[u8], is_taken: impl Fn(&str) -> bool) -> Option<String> {
    let Service { mut metadata, mut spec } = Service::decode(body).ok()?;
    metadata.annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    let ports = spec.ports.iter_mut().map(|it| &mut it.node_port);
    for port in ports.chain([&mut spec.health_check_node_port]) {
        *port = if is_taken(&format!("node port {port}")) { 0 } else { *port };
    }
    if spec.cluster_ips.iter().any(|it| is_taken(it)) {
        (spec.cluster_ip, spec.cluster_ips) = Default::default();
    }
    let mut all =
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec });
    let unset = [Value::Null, json!(""), json!(0), json!([]), json!({})];
    all["spec"].as_object_mut()?.retain(|_, it| !unset.contains(it));
    // As escapes, no character of an annotation can control the terminal.
    let plain = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') => char::from(byte).into(),
        _ => format!("\\u{unit:04x}"),
    };
    Some(all.to_string().encode_utf16().map(plain).collect())
}
