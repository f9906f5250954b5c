//! Tests of SLO definitions, and of the rules that are generated from them.

use saturn_model::work::{OverWork, WorkBudget, WorkLimits};
use saturn_ruler::rules::{Explain, parse_group, parse_test_file};
use saturn_ruler::slo::{Slo, parse_slos};

const SLOTH: &str = r#"
version: prometheus/v1
service: web
labels: {team: a, tier: 2}
slos:
  - name: errors
    objective: 99.9
    period: 3d
    interval: 5m
    sli:
      events:
        error_query: sum(rate(bad[{{ .window }}])) # failures
        total_query: sum(rate(all[{{.window}}]))
"#;

/// An OpenSLO object whose `spec` has these additional lines.
fn openslo(more: &str) -> String {
    format!("apiVersion: openslo/v1\nkind: SLO\nmetadata: {{name: x}}\nspec:\n  service: web\n{more}")
}

fn metric(query: &str) -> String {
    format!("{{metricSource: {{type: Prometheus, spec: {{query: '{query}'}}}}}}")
}

fn good_and_total() -> String {
    let (good, total) = (metric("good"), metric("sum(all)"));
    format!("  indicator: {{spec: {{ratioMetric: {{counter: true, good: {good}, total: {total}}}}}}}\n")
}

/// Runs a rule test with one sample every `interval`, and returns its failures.
fn failures(slo: &Slo, interval: &str, input: &[(&str, String)], checks: &str) -> String {
    let input = input.iter().map(|(series, values)| format!("{{series: '{series}', values: '{values}'}}"));
    let input = Vec::from_iter(input).join(", ");
    let test = format!(
        "evaluation_interval: {interval}\nfuzzy_compare: true\ntests:\n- interval: {interval}\n  input_series: [{input}]\n  \
         promql_expr_test: [{checks}]"
    );
    let group = parse_group(&slo.stored_group()).expect("a valid group");
    let reports = parse_test_file(&test).expect(&test).run(&[group], Explain::No);
    assert!(reports.iter().all(|report| report.checks > 0));
    reports.iter().flat_map(|report| &report.failures).map(|failure| format!("{failure:?}\n")).collect()
}

fn check(query: &str, minute: usize, value: Option<f64>) -> String {
    let samples = value.map(|value| format!("{{labels: '{{}}', value: {value}}}")).unwrap_or_default();
    format!("{{expr: 'round(sum({query}) * 1e6) / 1e6', eval_time: {minute}m, exp_samples: [{samples}]}}, ")
}

#[test]
fn burn_alerts_fire_when_their_formulas_hold() {
    const STEPS: usize = 12 * 40;
    // Traffic varies, and stops for two hours. An outage follows a long period of few errors.
    let total =
        |step: usize| if (200..224).contains(&step) { 0.0 } else { 10_000.0 + 3000.0 * (step % 7) as f64 };
    let ratio = |step: usize| match step {
        60..180 => 0.0037,
        330..340 => 0.11,
        400..440 => 0.0095,
        _ => 0.0002,
    };
    let bad = |step: usize| (total(step) * ratio(step)).round();
    let counter = |increase: &dyn Fn(usize) -> f64| {
        let values = (0..STEPS).scan(0.0, |value, step| {
            // The process restarts now and then.
            *value = increase(step) + if step % 97 == 0 { 0.0 } else { *value };
            Some(value.to_string())
        });
        Vec::from_iter(values).join(" ")
    };
    let burn = |end: usize, steps: usize| {
        let window = (end + 1).saturating_sub(steps).max(1)..=end;
        window.clone().map(bad).sum::<f64>() / window.map(total).sum::<f64>() / 0.001
    };
    let (mut checks, mut changes, mut before) = (String::new(), 0, [false; 2]);
    for step in 1..STEPS {
        let holds = |(short, long, factor)| burn(step, short) > factor && burn(step, long) > factor;
        let firing = [[(1, 12, 14.4), (6, 72, 6.0)], [(24, 288, 3.0), (72, 864, 1.0)]]
            .map(|burns| burns.into_iter().any(holds));
        changes += usize::from(firing != before);
        before = firing;
        for (severity, is_firing) in ["page", "ticket"].into_iter().zip(firing) {
            let alerts =
                format!(r#"ALERTS{{sloth_severity="{severity}", team="a", tier="2", sloth_sli=""}}"#);
            checks += &check(&alerts, 5 * step, is_firing.then_some(1.0));
        }
    }
    let remaining = ((1.0 - burn(STEPS - 1, STEPS)) * 1e6).round() / 1e6;
    checks += &check("slo:period_error_budget_remaining:ratio", 5 * (STEPS - 1), Some(remaining));
    checks += &check("slo:sli_error:ratio_rate5m", 5 * 210, None);
    assert!(changes >= 6, "the incidents change the alerts only {changes} times");
    let input = [("bad", counter(&bad)), ("all", counter(&total))];
    assert_eq!(failures(&parse_slos(SLOTH).unwrap()[0], "5m", &input, &checks), "");
}

fn pyrra(indicator: &str, more: &str) -> String {
    format!(
        "apiVersion: pyrra.dev/v1alpha1\nkind: ServiceLevelObjective\n\
         metadata: {{name: x, namespace: web, labels: {{pyrra.dev/team: a, role: rules}}}}\n\
         spec:\n  target: '99.5'\n  window: 2w\n  indicator: {indicator}\n{more}"
    )
}

const PYRRA_RATIO: &str =
    "{ratio: {errors: {metric: bad}, total: {metric: 'all{job=\"j\"}'}, grouping: [job]}}";

#[test]
fn each_indicator_of_pyrra_gives_its_error_ratio() {
    let input = [
        ("bad{job=\"j\"}", "0+1x10".to_owned()),
        ("all{job=\"j\"}", "0+4x10".to_owned()),
        ("fast{le=\"1\"}", "0+2x10".to_owned()),
        ("fast{le=\"3.0\"}", "0+3x10".to_owned()),
        ("probe{at=\"a\"}", "1x10".to_owned()),
        ("probe{at=\"b\"}", "0x10".to_owned()),
        ("h", "{{schema:0 count:0 buckets:[0 0]}}+{{schema:0 count:5 buckets:[4 1]}}x10".to_owned()),
    ];
    for (indicator, ratio) in [
        (PYRRA_RATIO, Some(0.25)),
        ("{latency: {success: {metric: 'fast{le=\"1\"}'}, total: {metric: all}}}", Some(0.5)),
        ("{latency: {success: {metric: 'fast{le=\"1.0\"}'}, total: {metric: all}}}", Some(0.5)),
        ("{latency: {success: {metric: 'fast{le=\"3\"}'}, total: {metric: all}}}", Some(0.25)),
        ("{latency: {success: {metric: 'fast{le=\"2\"}'}, total: {metric: all}}}", None),
        ("{latencyNative: {total: {metric: h}, latency: 1s}}", Some(0.2)),
        ("{bool_gauge: {metric: probe}}", Some(0.5)),
    ] {
        let slo = parse_slos(&pyrra(indicator, "")).expect(indicator).remove(0);
        assert_eq!((slo.id().as_str(), slo.objective(), slo.period_ms()), ("web/x", 0.995, 14 * 86_400_000));
        assert_eq!(parse_slos(&slo.to_yaml()).expect(indicator), std::slice::from_ref(&slo));

        let checks = check("slo:sli_error:ratio_rate5m{team=\"a\", role=\"\"}", 10, ratio)
            + &check(&slo.measurement().without_events().error_ratio_query("5m"), 10, ratio);
        assert_eq!(failures(&slo, "1m", &input, &checks), "", "{indicator}");
    }
}

#[test]
fn pyrra_alerts_on_burns_and_on_missing_data() {
    let input = [("bad{job=\"j\"}", "0+1x10".to_owned()), ("all{job=\"j\"}", "0+4x10".to_owned())];
    let burn = r#"ALERTS{alertname="ErrorBudgetBurn", severity="critical", slo="x", job="j"}"#;
    let absent =
        r#"ALERTS{alertname="SLOMetricAbsent", severity="critical", slo="x", job="j", sloth_sli=""}"#;
    for (options, burns, reports_absence) in [
        ("", true, true),
        ("  alerting: {absent: false}", true, false),
        ("  alerting: {burnrates: false}", false, true),
    ] {
        let slo = parse_slos(&pyrra(PYRRA_RATIO, options)).expect(options).remove(0);
        let checks = check(burn, 8, burns.then_some(1.0))
            + &check(absent, 15, None)
            + &check(absent, 30, reports_absence.then_some(1.0));
        assert_eq!(failures(&slo, "1m", &input, &checks), "", "{options}");
    }
}

#[test]
fn mistakes_in_pyrra_objects_are_named() {
    for (text, expected) in [
        (pyrra("{}", ""), "exactly one of ratio"),
        (pyrra("{bool_gauge: {metric: 'sum(up)'}}", ""), "expected a selector"),
        (pyrra(PYRRA_RATIO, "  alerting: {absnet: false}"), "absnet"),
        (pyrra(PYRRA_RATIO, "  alerting: {severities: {fastBurn: page}}"), "fastBurn must equal mediumBurn"),
        (pyrra(PYRRA_RATIO, "").replace("99.5", "99.5%"), "invalid target"),
        (pyrra(PYRRA_RATIO, "").replace("v1alpha1", "v2"), "pyrra.dev/v1alpha1"),
    ] {
        let error = parse_slos(&text).expect_err(&text);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn both_names_of_the_openslo_api_are_read() {
    let text = openslo(&(good_and_total() + "  objectives: [{target: 0.9}]\n"));
    assert_eq!(parse_slos(&text.replace("openslo/", "openslo.com/")).unwrap(), parse_slos(&text).unwrap());
}

#[test]
fn each_kind_of_indicator_gives_its_error_ratio() {
    let objective = |more: &str| format!("  objectives: [{{target: 0.9{more}}}]\n");
    let ratio =
        |fields: String| format!("  indicator: {{spec: {{ratioMetric: {{{fields}}}}}}}\n") + &objective("");
    let native = metric(
        "histogram_count(sum(rate(h[{{.window}}]))) * histogram_fraction(0, 1, sum(rate(h[{{.window}}])))",
    );
    let histogram =
        |fast: u32, slow: u32| format!("{{{{schema:0 count:{} buckets:[{fast} {slow}]}}}}", fast + slow);
    let input = [
        ("good{i=\"1\"}", "0 10 10 10 40".to_owned()),
        ("all{i=\"1\"}", "0 10 20 20 50".to_owned()),
        ("latency", "1 1 NaN 3 1".to_owned()),
        ("h", [(0, 0), (3, 1), (3, 1), (3, 1), (6, 2)].map(|(fast, slow)| histogram(fast, slow)).join(" ")),
    ];
    for (spec, expected) in [
        (good_and_total() + &objective(""), 0.2),
        (ratio(format!("counter: true, bad: {}, total: {}", metric("missing"), metric("all"))), 0.0),
        (ratio(format!("counter: true, good: {}, total: {}", metric("missing"), metric("all"))), 1.0),
        (
            ratio(format!("good: {native}, total: {}", metric("histogram_count(sum(rate(h[{{.window}}])))"))),
            0.25,
        ),
        (ratio(format!("rawType: success, raw: {}", metric("latency / 10"))), 0.85),
        (
            format!("  indicator: {{spec: {{thresholdMetric: {}}}}}\n", metric("latency"))
                + &objective(", op: lte, value: 1"),
            0.25,
        ),
        (
            good_and_total()
                + "  budgetingMethod: Timeslices\n"
                + &objective(", timeSliceTarget: 0.5, timeSliceWindow: 1m"),
            0.333_333,
        ),
        (good_and_total() + "  budgetingMethod: RatioTimeslices\n" + &objective(""), 0.333_333),
    ] {
        let slo = &parse_slos(&openslo(&spec)).expect(&spec)[0];
        assert_eq!(
            failures(slo, "1m", &input, &check("slo:sli_error:ratio_rate30d", 4, Some(expected))),
            "",
            "{spec}"
        );
        assert_eq!(parse_slos(&slo.to_yaml()).as_ref().map(|slos| &slos[0]), Ok(slo));
        assert_eq!(Slo::of_stored_group(&slo.stored_group()).as_ref(), Some(slo));
    }
}

/// An SLO with these queries, in which `W` stands for the window. Without a total, the errors are a ratio.
fn slo_with(errors: &str, total: Option<&str>) -> Slo {
    let sli = match total {
        Some(total) => format!("events: {{error_query: '{errors}', total_query: '{total}'}}"),
        None => format!("raw: {{error_ratio_query: '{errors}'}}"),
    };
    let slo = format!(
        "name: x, objective: 99, period: 1h, alerting: {{no_data_alert: {{}}, invalid_data_alert: {{}}}}, sli: {{{}}}",
        sli.replace('W', "{{.window}}")
    );
    parse_slos(&format!("version: prometheus/v1\nservice: web\nslos: [{{{slo}}}]")).expect(&slo).remove(0)
}

#[test]
fn the_ratio_of_the_period_is_that_of_the_queries() {
    let input = [
        // A release replaces a working pod with one that only fails, and has three times the traffic.
        ("requests{code=\"200\"}", "0+10x10 stale".to_owned()),
        ("requests{code=\"500\"}", "_x10 0+30x10".to_owned()),
        ("started", "0+10x20".to_owned()),
        ("finished", "0 5 20 25 40 45 60 65 80 85 100+10x10".to_owned()),
        ("queue", "1x10 4 2x8".to_owned()),
    ];
    let all = "sum(increase(requests[W]))";
    let good = "sum(increase(requests{code=\"200\"}[W]))";
    let bad = "sum(increase(requests{code=\"500\"}[W]))";
    let missing = "sum(increase(missing[W]))";
    for (errors, total, ratio, is_split) in [
        (format!("{all} - {good}"), Some(all), Some(0.75), true),
        (format!("{bad} + {missing}"), Some(all), Some(0.75), true),
        (format!("{all} - {missing}"), Some(all), None, true),
        (
            "sum(rate(started[W])) - sum(rate(finished[W]))".into(),
            Some("sum(rate(started[W]))"),
            Some(0.0),
            true,
        ),
        ("sum(delta(finished[W])) / 4".into(), Some("sum(delta(started[W]))"), Some(0.25), true),
        (format!("{bad} / {all}"), None, Some(0.75), true),
        (format!("1 - ({good} / {all})"), None, Some(0.75), true),
        ("rate(sum(started)[W:1m]) / 4".into(), Some("rate(sum(started)[W:1m])"), Some(0.25), false),
        ("sum(avg_over_time((0 * started + 0.5)[W:5m]))".into(), Some("count(started)"), Some(0.5), false),
        ("max(max_over_time(queue[W])) / 10".into(), None, Some(0.4), false),
        ("sum(irate(finished[W])) / 2".into(), Some("sum(irate(started[W]))"), Some(0.5), false),
        ("sum(irate(missing[W]))".into(), Some("sum(irate(started[W]))"), Some(0.0), false),
        (
            "sum(irate(started[W])) - sum(irate(missing[W]))".into(),
            Some("sum(irate(started[W]))"),
            None,
            false,
        ),
    ] {
        let slo = slo_with(&errors, total);
        let invalid = r#"ALERTS{alertname="SLOInvalidData", alertstate="firing"}"#;
        let checks = check("slo:sli_error:ratio_rate1h", 20, ratio)
            + &check("slo:period_burn_rate:ratio{sloth_window=\"\"}", 20, ratio.map(|ratio| 100.0 * ratio))
            + &check(invalid, 20, ratio.is_none().then_some(1.0));
        assert_eq!(failures(&slo, "1m", &input, &checks), "", "{errors}");
        assert_eq!(slo.measurement().reads_whole_windows(), !is_split, "{errors}");
    }
}

#[test]
fn impossible_values_and_missing_data_have_their_own_alerts() {
    let input = [("all", "0+10x20".to_owned()), ("more{code=\"500\"}", "0+11x20".to_owned())];
    let all = "sum(rate(all[W]))";
    for (errors, total) in [
        ("sum(rate(all[W])) - sum(rate(more[W]))", Some(all)),
        ("sum(rate(more[W]))", Some(all)),
        ("sum by (code) (rate(more[W])) / 100", Some(all)),
        ("100 * sum(rate(more[W])) / sum(rate(all[W]))", None),
    ] {
        let firing = |name: &str| format!(r#"ALERTS{{alertname="{name}", alertstate="firing"}}"#);
        let checks = check(&firing("SLOInvalidData"), 15, Some(1.0))
            + &check(&firing("SLOWithoutData"), 15, None)
            + &check(&firing("SLOWithoutData"), 35, Some(1.0));
        assert_eq!(failures(&slo_with(errors, total), "1m", &input, &checks), "", "{errors}");
    }
}

#[test]
fn a_calendar_period_begins_at_its_date() {
    let calendar = "calendar: {startTime: 2020-01-01 00:00:00, timeZone: America/New_York}";
    for window in
        [format!("duration: 1M, isRolling: false, {calendar}"), format!("unit: Month, count: 1, {calendar}")]
    {
        let text = openslo(&format!(
            "{}  objectives: [{{target: 0.9}}]\n  timeWindow: [{{{window}}}]",
            good_and_total()
        ));
        let slo = parse_slos(&text).expect(&text).remove(0);
        assert_eq!(Slo::of_stored_group(&slo.stored_group()).as_ref(), Some(&slo));
        assert_eq!(parse_slos(&slo.to_yaml()).expect(&text), std::slice::from_ref(&slo));

        let group = parse_group(&slo.stored_group()).expect("a valid group");
        let rule = group
            .rules
            .iter()
            .find(|rule| rule.name == "slo:sli_error:ratio_rate30d")
            .expect("the period's ratio");
        let time_ms = "2027-03-03T00:00Z".parse::<jiff::Timestamp>().expect("a time").as_millisecond();
        let query = slo.calendar().expect("a calendar").query_at(&rule.query, time_ms);
        assert_eq!(query.matches("[1d19h]").count(), 2, "{query}");
    }
}

#[test]
fn references_and_alert_policies_are_resolved() {
    let spec = "  indicatorRef: i\n  objectives: [{target: 0.99}, {targetPercent: 95}]\n  alertPolicies: [{alertPolicyRef: p}]\n";
    let object = |kind: &str, name: &str, spec: &str| {
        format!("---\n{{apiVersion: openslo/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}\n")
    };
    let source = "{metricSource: {metricSourceRef: d, spec: {query: x}}}";
    let text = [
        openslo(spec),
        object("SLI", "i", &format!("{{ratioMetric: {{rawType: failure, raw: {source}}}}}")),
        object("DataSource", "d", "{type: Prometheus}"),
        object("AlertPolicy", "p", "{alertWhenBreaching: true, conditions: [{conditionRef: c}]}"),
        object(
            "AlertCondition",
            "c",
            "{severity: sev1, condition: {op: gte, threshold: 2, lookbackWindow: 1h, alertAfter: 5m}}",
        ),
    ];
    let slos = parse_slos(&text.concat()).unwrap();
    assert_eq!(
        Vec::from_iter(slos.iter().map(|slo| (slo.id(), slo.error_budget()))),
        [("web/x-0".into(), 0.01), ("web/x-1".into(), 0.05)]
    );
    let firing = r#"ALERTS{alertstate="firing", severity="sev1"}"#;
    let checks = check(firing, 4, None) + &check(firing, 5, Some(1.0)) + &check("ALERTS", 5, Some(1.0));
    assert_eq!(failures(&slos[0], "1m", &[("x", "0.5x9".to_owned())], &checks), "");
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let sloth = |old: &str, new: &str| SLOTH.replace(old, new);
    let with = |more: &str| openslo(&(good_and_total() + more));
    for (text, expected) in [
        (sloth("99.9", "100"), "line 7: slos[0].objective: invalid objective of 100%"),
        (sloth("name: errors", "name: a/b"), "line 6: slos[0].name: invalid name"),
        (sloth("3d", "3 days"), "line 8: slos[0].period: invalid duration"),
        (sloth("5m", "7s"), "line 6: SLO web/errors: interval must"),
        (sloth("(all[", "(all{["), "line 13: slos[0].sli.events.total_query: invalid query"),
        (sloth("sum(rate(all[{{.window}}]))", "all[1m]"), "expected an instant vector"),
        (sloth("objective", "objectve"), "line 7: slos[0]: unknown key \"objectve\""),
        (
            sloth("    period", "    plugins: {chain: []}\n    period"),
            "line 8: slos[0].plugins: Sloth plugins are not supported",
        ),
        (
            sloth("    period", "    alerting: {annotations: {a: '{{ x'}}\n    period"),
            "line 6: SLO web/errors: group",
        ),
        (sloth("prometheus/v1", "prometheus/v2"), "line 2: unsupported format"),
        (format!("{SLOTH}---{SLOTH}"), "SLO web/errors: it is already defined in line 6"),
        (with("  objectives: [{target: 99}]"), "line 7: target: invalid objective of 9900%"),
        (with("  objectives: [{target: 0.9, indicatorRef: a}]"), "composite SLOs are not supported"),
        (
            with("  timeWindow: [{duration: 1M, isRolling: false}]"),
            "line 7: timeWindow: missing required key \"calendar\"",
        ),
        (
            with(
                "  timeWindow: [{duration: 1M, calendar: {startTime: 2027-01-01 00:00:00, timeZone: Berlin}}]",
            ),
            "line 7: calendar: unknown time zone",
        ),
        (
            sloth("    period", "    calendar: {every: 1w, start: 2027-01-04}\n    period"),
            "either period or calendar",
        ),
        (
            with("  objectives: [{target: 0.9}]").replace("Prometheus", "Datadog"),
            "line 6: type: the metric source Datadog is not",
        ),
        (with("  objective: []"), "line 7: spec: unknown key \"objective\""),
        (
            openslo("  indicatorRef: i\n  objectives: [{target: 0.9}]"),
            "line 6: indicatorRef: SLI \"i\" not found",
        ),
        (String::new(), "no SLO found"),
    ] {
        let error = parse_slos(&text).expect_err(&text);
        assert!(error.contains(expected), "{error}");
    }
}

/// A YAML list that has the same item 200 times.
fn repeated(item: &str) -> String {
    format!("[{}]", [item; 200].join(", "))
}

#[test]
fn expansions_are_charged_before_they_are_generated() {
    let limits = WorkLimits { bytes_max: 2 << 20, steps_max: u64::MAX };
    let long = "x".repeat(20_000);
    let sloth = |more: String| format!("version: prometheus/v1\nservice: web\n{more}");
    let with_sli = |more: String| openslo(&(good_and_total() + &more));
    let alerts = repeated("{severity: a, window: 5m, threshold: 2}");
    let objectives = repeated("{target: 0.9}");
    let condition = format!(
        "{{apiVersion: openslo/v1, kind: AlertCondition, metadata: {{name: c}}, \
         spec: {{severity: {long}, condition: {{threshold: 2, lookbackWindow: 1h}}}}}}"
    );

    // A group that is generated anyway fills the budget as it is parsed.
    for key in
        [format!("annotations: {{a: {long}}}"), format!("labels: {{a: {long}}}"), format!("name: {long}")]
    {
        let text = format!("{SLOTH}    alerting: {{{key}, burn_rate_alerts: {alerts}}}");
        let budget = WorkBudget::standalone(limits);
        assert!(budget.enter(|| parse_slos(&text)).is_err());
        assert_eq!(budget.exceeded(), Some(OverWork::Bytes(limits.bytes_max)));
        assert!(budget.used().0 < limits.bytes_max / 2, "{key:.20}");
    }

    // These SLOs are invalid, so only the copies within their definitions can exceed the budget.
    let invalid = "  timeWindow: [{duration: 1m}]\n";
    for text in [
        sloth(format!("labels: {{a: {long}}}\nslos: {}", repeated("{name: a, objective: 9, sli: {}}"))),
        with_sli(format!("{invalid}  description: {long}\n  objectives: {objectives}")),
        with_sli(format!("{invalid}  objectives: {objectives}"))
            .replace("{name: x}", &format!("{{name: x, labels: {{a: {long}}}}}")),
        with_sli(format!(
            "{invalid}  objectives: [{{target: 0.9}}]\n  alertPolicies: [{{spec: {{conditions: {}}}}}]\n---\n{condition}",
            repeated("{conditionRef: c}")
        )),
    ] {
        let error = WorkBudget::standalone(limits).enter(|| parse_slos(&text)).unwrap_err();
        assert_eq!(error, OverWork::Bytes(limits.bytes_max).to_string(), "{text:.400}");
    }
}
