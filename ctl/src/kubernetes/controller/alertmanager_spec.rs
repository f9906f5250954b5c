//! Translates the `spec` of an AlertmanagerConfig object into the format of Alertmanager, confined to its namespace.
//!
//! Most fields differ only in their case. Those that Alertmanager lacks fail the validation of the result, which names them.

use anyhow::{Context as _, ensure};
use saturn_formats::kubernetes::snake_case;
use serde_json::{Map, Value, json};

use crate::alerting::alerts::fragments::{Fragment, INHIBIT_PREFIX, SOURCE_LABEL};
use crate::kubernetes::workload::text;

/// An entry of a Secret or a ConfigMap in the namespace of the object.
#[derive(Debug, PartialEq)]
pub(super) struct Reference {
    /// `secrets` or `configmaps`.
    pub(super) resource: &'static str,
    pub(super) name: String,
    pub(super) key: String,
}

impl Reference {
    fn of(value: &Value) -> Option<Self> {
        let (resource, selector) = match (value.get("configMap"), value.get("secret")) {
            (Some(selector), None) => ("configmaps", selector),
            (None, Some(selector)) => ("secrets", selector),
            _ => ("secrets", value),
        };
        let [name, key] = ["name", "key"].map(|field| selector[field].as_str().map(str::to_owned));
        Some(Self { resource, name: name?, key: key? })
    }
}

/// The fields that hold maps whose keys are the user's.
const FREE_MAPS: [&str; 3] = ["attributes", "endpointParams", "proxyConnectHeader"];

/// Collects the references in a value, each with the place that its content is to take.
pub(super) fn references<'a>(value: &'a mut Value, found: &mut Vec<(Reference, &'a mut Value)>) {
    if let Some(reference) = Reference::of(value) {
        return found.push((reference, value));
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| references(item, found)),
        Value::Object(fields) => {
            let has_texts = |name: &str| ["attributes", "endpointParams"].contains(&name);
            for (_, field) in fields.iter_mut().filter(|(name, _)| !has_texts(name)) {
                references(field, found);
            }
        }
        _ => {}
    }
}

/// Translates a `spec` whose references are replaced by their contents.
pub(super) fn translate(namespace: &str, name: &str, spec: &Value) -> anyhow::Result<Fragment> {
    let source = format!("{namespace}/{name}");
    let mut spec = convert("", spec);
    let own_namespace = Value::from(format!("namespace={namespace:?}"));
    let mut fragment = json!({});

    let mut rules = spec["inhibit_rules"].take();
    for (index, rule) in rules.as_array_mut().into_iter().flatten().enumerate() {
        ensure!(rule.is_object(), "inhibitRules[{index}] is no map");
        rule["name"] = format!("{INHIBIT_PREFIX}{source}/{index}").into();
        push(&mut rule["source_matchers"], own_namespace.clone())?;
        push(&mut rule["target_matchers"], own_namespace.clone())?;
    }
    fragment["inhibit_rules"] = rules;

    let mut route = spec["route"].take();
    if route.is_object() {
        ensure!(route["receiver"].is_string(), "the route has no receiver");
        qualify_route(&mut route, &source);
        push(&mut route["matchers"], own_namespace)?;
        route["continue"] = true.into();
        ensure!(route["labels"].is_null() || route["labels"].is_object(), "the route's labels are no list");
        route["labels"][SOURCE_LABEL] = source.as_str().into();
        fragment["routes"] = json!([route]);

        for (from, to) in [("receivers", "receivers"), ("mute_time_intervals", "time_intervals")] {
            fragment[to] = spec[from].take();
            for item in fragment[to].as_array_mut().into_iter().flatten() {
                qualify(
                    item.get_mut("name").with_context(|| format!("one of the {to} has no name"))?,
                    &source,
                );
            }
        }
    }
    Ok(Fragment::parse(&fragment.to_string())?)
}

fn push(list: &mut Value, item: Value) -> anyhow::Result<()> {
    if list.is_null() {
        *list = json!([]);
    }
    list.as_array_mut().context("expected a list of matchers")?.push(item);
    Ok(())
}

fn qualify(name: &mut Value, source: &str) {
    *name = format!("{source}/{}", text(name)).into();
}

/// Lets a route and its children name only the receivers and time intervals of their object.
fn qualify_route(route: &mut Value, source: &str) {
    for (key, value) in route.as_object_mut().into_iter().flatten() {
        match (key.as_str(), value) {
            ("receiver", name) => qualify(name, source),
            ("routes", Value::Array(routes)) => {
                routes.iter_mut().for_each(|child| qualify_route(child, source))
            }
            ("mute_time_intervals" | "active_time_intervals", Value::Array(names)) => {
                names.iter_mut().for_each(|name| qualify(name, source));
            }
            _ => {}
        }
    }
}

/// Converts the value of a field.
fn convert(field: &str, value: &Value) -> Value {
    match (field, value) {
        _ if FREE_MAPS.contains(&field) => value.clone(),
        ("headers" | "details" | "customFields" | "labels", Value::Array(pairs)) => {
            Map::from_iter(pairs.iter().map(|pair| (text(&pair["key"]), text(&pair["value"]).into()))).into()
        }
        (_, Value::Array(items)) => items.iter().map(|item| convert(field, item)).collect(),
        ("matchers" | "sourceMatch" | "targetMatch", matcher @ Value::Object(_)) => {
            let by_flag = if matcher["regex"] == true { "=~" } else { "=" };
            let operator = matcher["matchType"].as_str().filter(|text| !text.is_empty()).unwrap_or(by_flag);
            format!("{}{operator}{}", quote(&matcher["name"]), quote(&matcher["value"])).into()
        }
        ("daysOfMonth", range @ Value::Object(_)) => {
            let [start, end] = [&range["start"], range.get("end").unwrap_or(&range["start"])];
            format!("{start}:{end}").into()
        }
        ("threading", threading) => {
            json!({"enabled": true, "thread_by_date": text(&threading["threadByDate"]).to_lowercase()})
        }
        (_, Value::Object(fields)) => {
            // The Operator treats empty values as unset.
            let is_set = |value: &Value| !value.is_null() && *value != "" && *value != json!({});
            let set = fields.iter().filter(|(_, value)| is_set(value));
            Map::from_iter(set.map(|(name, value)| (key_of(field, name), convert(name, value)))).into()
        }
        _ => value.clone(),
    }
}

fn quote(value: &Value) -> String {
    format!("\"{}\"", text(value).replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

/// The key in Alertmanager for a field of `parent`.
fn key_of(parent: &str, field: &str) -> String {
    let key = match (parent, field) {
        ("discordConfigs", "apiURL") => "webhook_url",
        ("pagerDutyLinkConfigs", "alt") => "text",
        (_, "pagerDutyLinkConfigs") => "links",
        (_, "pagerDutyImageConfigs") => "images",
        (_, "sourceMatch") => "source_matchers",
        (_, "targetMatch") => "target_matchers",
        (_, "urlSecret") => "url",
        (_, "keySecret") => "key",
        (_, "bearerTokenSecret") => "bearer_token",
        (_, "useAWSHTTPClient") => "use_aws_http_client",
        (_, "useFIPSSTSEndpoint") => "use_fips_sts_endpoint",
        _ => return snake_case(field),
    };
    key.to_owned()
}

#[cfg(test)]
mod tests {
    use saturn_formats::yaml;
    use saturn_ruler::alertmanager::config::AlertmanagerConfig;

    use super::*;
    use crate::alerting::alerts::fragments::Composed;

    /// The whole configuration. Each reference becomes a URL with its names.
    fn joined(spec: &str) -> anyhow::Result<String> {
        let mut spec: Value = yaml::from_str(spec)?;
        let mut found = Vec::new();
        references(&mut spec, &mut found);
        for (Reference { resource, name, key }, place) in found {
            *place = format!("https://{resource}/{name}/{key}").into();
        }

        let mut composed = Composed::split("{route: {receiver: own}, receivers: [{name: own}]}")?;
        composed.fragments.insert("shop/x".into(), translate("shop", "x", &spec)?);
        AlertmanagerConfig::load(&composed.join())?;
        Ok(composed.join())
    }

    #[test]
    fn an_object_concerns_only_its_namespace() -> anyhow::Result<()> {
        let spec = r#"
route:
  receiver: r
  groupBy: [job]
  groupWait: ""
  matchers: [{name: path, value: 'a"\d', regex: true}]
  routes: [{receiver: r, matchers: [{name: a, value: b, matchType: "!="}], muteTimeIntervals: [first]}]
receivers: [{name: r, webhookConfigs: [{urlSecret: {name: hook, key: url}, sendResolved: false}]}]
muteTimeIntervals: [{name: first, timeIntervals: [{daysOfMonth: [{start: 1, end: 2}]}]}]
inhibitRules: [{sourceMatch: [{name: namespace, value: mail}], equal: [job]}]"#;
        let actual: Value = yaml::from_str(&joined(spec)?)?;
        let route = json!({
            "receiver": "shop/x/r", "group_by": ["job"], "continue": true, "labels": {"alertmanager_config": "shop/x"},
            "matchers": [r#""path"=~"a\"\\d""#, r#"namespace="shop""#],
            "routes": [{"receiver": "shop/x/r", "matchers": [r#""a"!="b""#], "mute_time_intervals": ["shop/x/first"]}],
        });
        let webhook = json!({"url": "https://secrets/hook/url", "send_resolved": false});
        let expected = json!({
            "route": {"receiver": "own", "routes": [route]},
            "receivers": [{"name": "own"}, {"name": "shop/x/r", "webhook_configs": [webhook]}],
            "time_intervals": [{"name": "shop/x/first", "time_intervals": [{"days_of_month": ["1:2"]}]}],
            "inhibit_rules": [{
                "name": "AlertmanagerConfig shop/x/0", "equal": ["job"],
                "source_matchers": [r#""namespace"="mail""#, r#"namespace="shop""#],
                "target_matchers": [r#"namespace="shop""#],
            }],
        });
        assert_eq!(actual, expected);

        let foreign = "{route: {receiver: r, routes: [{Receiver: own}]}, receivers: [{name: r}]}";
        assert!(joined(foreign).unwrap_err().to_string().contains("shop/x/own"));
        Ok(())
    }

    #[test]
    fn each_kind_of_receiver_is_valid() -> anyhow::Result<()> {
        let spec = "
route: {receiver: r}
receivers:
  - name: r
    discordConfigs: [{apiURL: &secret {name: s, key: k}, avatarURL: 'https://a'}]
    emailConfigs:
      - {to: a@b.c, from: a@b.c, smarthost: 'b.c:25', authPassword: *secret, requireTLS: false, forceImplicitTLS: true,
         headers: [{key: X-Team, value: shop}], threading: {threadByDate: Daily}}
    msteamsConfigs: [{webhookUrl: *secret}]
    msteamsv2Configs: [{webhookURL: *secret}]
    opsgenieConfigs: [{apiKey: *secret, apiURL: 'https://a', responders: [{name: a, type: team}], updateAlerts: true}]
    pagerdutyConfigs:
      - {routingKey: *secret, clientURL: a, details: [{key: myKey, value: b}], pagerDutyLinkConfigs: [{href: a, alt: b}],
         pagerDutyImageConfigs: [{src: a, alt: b}]}
    pushoverConfigs: [{userKey: *secret, token: *secret, urlTitle: a}]
    rocketchatConfigs: [{token: *secret, tokenID: *secret, thumbURL: a}]
    slackConfigs: [{apiURL: *secret, callbackId: a, mrkdwnIn: [text], actions: [{type: button, text: a, name: b, confirm: {text: c, okText: d}}]}]
    snsConfigs: [{topicARN: a, attributes: {name: a, key: b}, sigv4: {region: a, accessKey: *secret, secretKey: *secret, useFIPSSTSEndpoint: false}}]
    telegramConfigs: [{botToken: *secret, chatID: -12, messageThreadID: 3}]
    victoropsConfigs: [{apiKey: *secret, routingKey: a, customFields: [{key: a, value: b}]}]
    webexConfigs: [{roomID: a, httpConfig: {authorization: {credentials: *secret}}}]
    wechatConfigs: [{apiSecret: *secret, corpID: a, agentID: b}]
    webhookConfigs:
      - url: 'https://a'
        httpConfig:
          enableHttp2: false
          proxyURL: 'http://p'
          proxyConnectHeader: {X-Key: [*secret]}
          oauth2: {clientId: {configMap: {name: c, key: k}}, clientSecret: *secret, tokenUrl: 'https://t'}
          tlsConfig: {ca: {secret: *secret}, cert: {}, serverName: a}
      - {url: 'https://a', httpConfig: {bearerTokenSecret: *secret}}";
        let text = joined(spec)?;
        for part in [r#""myKey": "b""#, r#""client_id": "https://configmaps/c/k""#, r#""key": "b""#, "X-Key"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        Ok(())
    }
}
