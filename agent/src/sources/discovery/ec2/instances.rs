//! Converts a `DescribeInstances` response to targets, with the same labels as Prometheus.

use std::collections::HashMap;

use saturn_model::Labels;
use serde::Deserialize;

use super::api::Items;
use crate::sources::discovery::MetaLabels;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstancePage {
    reservation_set: Items<Reservation>,
    #[serde(default)]
    pub(super) next_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reservation {
    owner_id: String,
    instances_set: Items<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    instance_id: String,
    image_id: String,
    instance_state: State,
    instance_type: String,
    instance_lifecycle: String,
    architecture: String,
    platform: String,
    placement: Placement,
    private_dns_name: String,
    private_ip_address: String,
    dns_name: String,
    ip_address: String,
    vpc_id: String,
    subnet_id: String,
    network_interface_set: Items<Interface>,
    tag_set: Items<Tag>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct State {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Placement {
    availability_zone: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Interface {
    subnet_id: String,
    attachment: Attachment,
    ipv6_addresses_set: Items<Ipv6Address>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attachment {
    device_index: u8,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ipv6Address {
    ipv6_address: String,
    is_primary_ipv6: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    key: String,
    value: String,
}

impl InstancePage {
    pub(super) fn targets(&self, region: &str, zone_ids: &HashMap<String, String>, port: u16) -> Vec<Labels> {
        let mut targets = Vec::new();
        for reservation in &self.reservation_set.item {
            for instance in &reservation.instances_set.item {
                let mut meta = instance.labels();
                meta.set("region", region);
                meta.set("owner_id", &reservation.owner_id);
                if let Some(id) = zone_ids.get(&instance.placement.availability_zone) {
                    meta.set("availability_zone_id", id);
                }
                let ipv6 = instance.add_interface_labels(&mut meta);
                let host = Some(&instance.private_ip_address[..]).filter(|ip| !ip.is_empty()).or(ipv6);
                targets.extend(host.map(|host| meta.into_target(host, &port.to_string())));
            }
        }
        targets
    }
}

impl Instance {
    fn labels(&self) -> MetaLabels {
        let mut meta = MetaLabels::new("ec2");
        for (name, value) in [
            ("ami", &self.image_id),
            ("architecture", &self.architecture),
            ("availability_zone", &self.placement.availability_zone),
            ("instance_id", &self.instance_id),
            ("instance_lifecycle", &self.instance_lifecycle),
            ("instance_state", &self.instance_state.name),
            ("instance_type", &self.instance_type),
            ("platform", &self.platform),
            ("primary_subnet_id", &self.subnet_id),
            ("private_dns_name", &self.private_dns_name),
            ("private_ip", &self.private_ip_address),
            ("public_dns_name", &self.dns_name),
            ("public_ip", &self.ip_address),
            ("vpc_id", &self.vpc_id),
        ] {
            meta.set(name, value);
        }
        self.tag_set.item.iter().for_each(|tag| meta.set(&format!("tag_{}", tag.key), &tag.value));
        meta
    }

    /// Adds the subnets and IPv6 addresses, and returns the default IPv6 address.
    fn add_interface_labels(&self, meta: &mut MetaLabels) -> Option<&str> {
        // A primary address is at the position of its interface's device index.
        let (mut subnets, mut all, mut primary) = (Vec::new(), Vec::new(), Vec::new());
        for interface in self.network_interface_set.item.iter().filter(|one| !one.subnet_id.is_empty()) {
            if !subnets.contains(&&interface.subnet_id[..]) {
                subnets.push(&interface.subnet_id[..]);
            }
            for address in &interface.ipv6_addresses_set.item {
                all.push(&address.ipv6_address[..]);
                if address.is_primary_ipv6 {
                    let index = usize::from(interface.attachment.device_index);
                    primary.resize(primary.len().max(index + 1), "");
                    primary[index] = &address.ipv6_address;
                }
            }
        }
        for (name, list) in
            [("subnet_id", &subnets), ("ipv6_addresses", &all), ("primary_ipv6_addresses", &primary)]
        {
            if !list.is_empty() {
                meta.set(name, format!(",{},", list.join(",")));
            }
        }
        let default = primary.into_iter().chain(all).find(|address| !address.is_empty());
        default.inspect(|address| meta.set("default_ipv6_address", address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_with_an_address_are_targets() {
        let xml = "<DescribeInstancesResponse><requestId>r</requestId><reservationSet><item>
  <ownerId>012</ownerId><groupSet/>
  <instancesSet>
    <item>
      <instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceState><code>16</code><name>running</name></instanceState>
      <privateDnsName>a.internal</privateDnsName><dnsName>a.example</dnsName><instanceType>t3.nano</instanceType>
      <placement><availabilityZone>eu-1a</availabilityZone><groupName/></placement><platform>windows</platform>
      <subnetId>s-1</subnetId><vpcId>v-1</vpcId><privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress>
      <architecture>arm64</architecture><instanceLifecycle>spot</instanceLifecycle>
      <tagSet><item><key>aws:team</key><value>R&amp;D</value></item><item><key>empty</key><value/></item></tagSet>
      <networkInterfaceSet><item><subnetId>s-1</subnetId><ipv6AddressesSet/></item><item><subnetId>s-1</subnetId></item></networkInterfaceSet>
    </item>
    <item><instanceId>i-2</instanceId><dnsName/><instanceState><name>terminated</name></instanceState></item>
    <item><networkInterfaceSet><item>
      <subnetId>s-2</subnetId><attachment><deviceIndex>1</deviceIndex></attachment>
      <ipv6AddressesSet>
        <item><ipv6Address>fd00::1</ipv6Address><isPrimaryIpv6>false</isPrimaryIpv6></item>
        <item><ipv6Address>fd00::2</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item>
      </ipv6AddressesSet>
    </item></networkInterfaceSet></item>
  </instancesSet>
</item></reservationSet></DescribeInstancesResponse>";
        let page: InstancePage = quick_xml::de::from_str(xml).expect("valid");
        let targets = page.targets("eu-1", &[("eu-1a".into(), "eu1-az3".into())].into(), 9100);
        let text = |labels: &Labels| {
            let pairs = labels
                .iter()
                .map(|(name, value)| format!("{}={value}", name.trim_start_matches("__meta_ec2_")));
            pairs.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            targets.iter().map(text).collect::<Vec<_>>(),
            [
                "__address__=10.0.0.1:9100 ami=ami-1 architecture=arm64 availability_zone=eu-1a \
                 availability_zone_id=eu1-az3 instance_id=i-1 instance_lifecycle=spot instance_state=running \
                 instance_type=t3.nano owner_id=012 platform=windows primary_subnet_id=s-1 \
                 private_dns_name=a.internal private_ip=10.0.0.1 public_dns_name=a.example public_ip=192.0.2.1 \
                 region=eu-1 subnet_id=,s-1, tag_aws_team=R&D vpc_id=v-1",
                "__address__=[fd00::2]:9100 default_ipv6_address=fd00::2 ipv6_addresses=,fd00::1,fd00::2, \
                 owner_id=012 primary_ipv6_addresses=,,fd00::2, region=eu-1 subnet_id=,s-2,",
            ]
        );
    }
}
