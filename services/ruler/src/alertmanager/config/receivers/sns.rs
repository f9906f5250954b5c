//! Receiver settings for Amazon SNS.

use std::collections::BTreeMap;

use super::super::common::Secret;
use super::{Channel, CommonSettings, Decoder, KeyStatus, Node, call_template};

/// Settings for Amazon SNS (`sns_configs`).
#[derive(Clone, Debug, Default)]
pub struct Sns {
    pub(crate) api_url: String,
    pub(crate) sigv4: SigV4,
    pub(crate) topic_arn: String,
    pub(crate) target_arn: String,
    pub(crate) phone_number: String,
    pub(crate) subject: String,
    pub(crate) message: String,
    pub(crate) attributes: BTreeMap<String, String>,
}

/// The AWS identity that signs requests. A tenant cannot use the node's own, which may access the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SigV4 {
    /// The AWS region.
    pub region: String,
    /// The ID of the access key.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: Secret,
    /// The role to assume with that key, if any.
    pub role_arn: String,
    /// The external ID that the role requires, if any.
    pub external_id: Secret,
    /// Whether the role is assumed through the FIPS endpoint.
    pub use_fips_sts_endpoint: bool,
}

impl SigV4 {
    /// The URL of an AWS service in this region.
    pub fn endpoint(&self, service: &str) -> String {
        let suffix = if self.region.starts_with("cn-") { ".cn" } else { "" };
        format!("https://{service}.{}.amazonaws.com{suffix}/", self.region)
    }

    fn decode(&mut self, decoder: &mut Decoder, node: &Node) -> Result<(), String> {
        decoder.fields(node, "sigv4.plain", |decoder, key, value| {
            match key {
                "region" => self.region = decoder.string(value),
                "access_key" => self.access_key = decoder.string(value),
                "secret_key" => self.secret_key = decoder.secret(value),
                "role_arn" => self.role_arn = decoder.string(value),
                "external_id" => self.external_id = decoder.secret(value),
                "use_fips_sts_endpoint" => self.use_fips_sts_endpoint = decoder.bool(value),
                "profile" => decoder.warn(value, "is ignored: set access_key and secret_key"),
                "service_name" => decoder.warn(value, "is ignored, as in Alertmanager"),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(())
    }
}

impl Sns {
    pub(super) fn decode(
        decoder: &mut Decoder,
        node: &Node,
        common: &mut CommonSettings,
    ) -> Result<Channel, String> {
        let (subject, message) = (call_template("sns.default.subject"), call_template("sns.default.message"));
        let mut sns = Self { subject, message, ..Self::default() };
        let complete = decoder.fields(node, "sns.plain", |decoder, key, value| {
            match key {
                "api_url" => sns.api_url = decoder.string(value),
                "sigv4" => sns.sigv4.decode(decoder, value)?,
                "topic_arn" => sns.topic_arn = decoder.string(value),
                "target_arn" => sns.target_arn = decoder.string(value),
                "phone_number" => sns.phone_number = decoder.string(value),
                "subject" => sns.subject = decoder.string(value),
                "message" => sns.message = decoder.string(value),
                "attributes" => sns.attributes = decoder.string_map(value)?,
                "use_aws_http_client" => decoder.warn(value, "is ignored: http_config always applies"),
                _ => return common.decode_field(decoder, key, value),
            }
            Ok(KeyStatus::Decoded)
        })?;
        let destinations = [&sns.topic_arn, &sns.target_arn, &sns.phone_number];
        if complete && destinations.iter().filter(|text| !text.is_empty()).count() != 1 {
            return Err(
                "must provide either a Target ARN, Topic ARN, or Phone Number for SNS config".to_owned()
            );
        }
        if sns.sigv4.access_key.is_empty() || sns.sigv4.secret_key.is_empty() {
            decoder.warn(
                node,
                "will fail without sigv4.access_key and sigv4.secret_key: tenants cannot use the \
                 node's AWS credentials",
            );
        }
        Ok(Channel::Sns(sns))
    }
}
