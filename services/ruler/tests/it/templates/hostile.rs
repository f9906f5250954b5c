//! Tests that malicious templates fail quickly with an error, within a small stack.

use std::sync::LazyLock;

use proptest::prelude::*;
use saturn_model::{Labels, TimestampMs};
use saturn_ruler::template::{NotificationTemplates, RuleTemplates, TemplateAlert, TemplateData, limits};

fn data() -> TemplateData {
    let labels = [("alertname", "Down"), ("path", "/a?b=<c>&d")];
    let labels = labels.map(|(name, value)| (name.to_string(), value.to_string()));
    TemplateData {
        receiver: "r".into(),
        alerts: vec![TemplateAlert { labels: labels.into(), ..TemplateAlert::default() }; 3],
        route_labels: [("a".into(), "{{ routeLabels \"b\" }}{{ routeLabels \"b\" }}".into())].into(),
        ..TemplateData::default()
    }
}

/// The default notification templates, without tenant files.
static DEFAULTS: LazyLock<NotificationTemplates> =
    LazyLock::new(|| NotificationTemplates::new([]).expect("the defaults can be read"));

/// Expands a template as notification text, notification HTML and rule template, and returns the results.
fn expand(text: &str) -> [Result<String, String>; 3] {
    let rules = RuleTemplates {
        external_labels: &Labels::empty(),
        external_url: "http://localhost",
        now: TimestampMs(0),
        query: &|_| Ok(Vec::new()),
    };
    [
        DEFAULTS.expand_text(text, &data(), TimestampMs(0)),
        DEFAULTS.expand_html(text, &data(), TimestampMs(0)),
        rules.expand("A", text, &Labels::empty(), 1.5),
    ]
    .map(|result| result.map_err(|error| error.to_string()))
}

/// Runs a test on a thread with a small stack.
#[expect(clippy::disallowed_methods, reason = "only a thread of its own has a stack of known size")]
fn with_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test).expect("a thread can start");
    thread.join().expect("the test passes");
}

#[test]
fn expensive_templates_terminate() {
    let nested = |open: &str, close: &str| open.repeat(20_000) + "1" + &close.repeat(20_000);
    let deepest = |open: &str, close: &str| {
        let levels = limits::NESTING_MAX - 1;
        format!(
            "{{{{ define \"a\" }}}}{}{}{{{{ end }}}}{{{{ template \"a\" }}}}",
            open.repeat(levels),
            close.repeat(levels)
        )
    };
    let texts = [
        r#"{{ define "a" }}{{ template "a" . }}{{ end }}{{ template "a" . }}"#.into(),
        r#"{{ define "a" }}{{ template "a" . }}{{ template "a" . }}{{ end }}{{ template "a" . }}"#.into(),
        deepest("{{ if true }}", "{{ template \"a\" }}{{ end }}"),
        deepest("{{ with 1 }}", "{{ template \"a\" }}{{ end }}"),
        "{{ range 1000000000000 }}{{ end }}".into(),
        "{{ range 1000000000000 }}x{{ end }}".into(),
        "{{ range 1000 }}{{ range 1000 }}{{ range 1000 }}{{ end }}{{ end }}{{ end }}".into(),
        r#"{{ $x := "aaaa" }}{{ range 100 }}{{ $x = print $x $x }}{{ end }}"#.into(),
        r#"{{ range 1000000 }}{{ $x := printf "%1000000d" 1 }}{{ end }}"#.into(),
        r#"{{ $x := printf "%1000000d" 1 }}{{ range 1000000 }}{{ $y := html $x }}{{ end }}"#.into(),
        r#"{{ $x := printf "%1000000d" 1 }}{{ range 1000000 }}{{ $y := match "(a|b|c)*d" $x }}{{ end }}"#
            .into(),
        r#"{{ $x := printf "%1000000d" 1 }}{{ reReplaceAll " " $x $x }}"#.into(),
        r#"{{ $x := printf "%1000000d" 1 }}{{ match "((((x{100}){100}){100})" $x }}"#.into(),
        r#"{{ match "(((x{100}){100}){100})" "x" }}"#.into(),
        nested("{{ if true }}", "{{ end }}"),
        nested("{{ if true }}a{{ else ", "{{ end }}"),
        format!("{{{{ {} }}}}", nested("(", ")")),
        "{{ (".repeat(100_000),
    ];
    with_small_stack(move || {
        for text in texts {
            for result in expand(&text) {
                assert!(result.is_err(), "{text:.100}: {:.100}", result.unwrap_or_default());
            }
        }
    });
}

#[test]
fn deeply_nested_values_terminate() {
    let grow = ["{{ $l = list $l $l }}", "{{ $l = list $l }}", "{{ $l = dict \"a\" $l \"b\" $l }}"];
    let show = ["{{ $l }}", "{{ toJson $l }}", "{{ printf \"%#v\" $l }}", "{{ html $l }}", "{{ eq $l $l }}"];
    with_small_stack(move || {
        for (grow, show) in grow.iter().flat_map(|grow| show.iter().map(move |show| (grow, show))) {
            for times in [limits::VALUE_DEPTH_MAX - 1, 1_000_000] {
                let text = format!("{{{{ $l := list 1 }}}}{{{{ range {times} }}}}{grow}{{{{ end }}}}{show}");
                let expanded = DEFAULTS.expand_text(&text, &data(), TimestampMs(0));
                assert!(expanded.is_err() || expanded.is_ok_and(|text| text.len() < 10_000), "{text}");
            }
        }
    });
}

#[test]
fn query_limit_is_enforced() {
    let text = "{{ range 1000 }}{{ $x := query \"up\" }}{{ end }}";
    let [.., rule] = expand(text);
    assert!(rule.expect_err("too many").ends_with("the template runs more than 100 queries"));
}

/// Template fragments whose random combinations often get deep into the parser and executor.
const PARTS: &[&str] = &[
    "{{",
    "}}",
    "{{- ",
    " -}}",
    "{{ ",
    " }}",
    "(",
    ")",
    "|",
    " ",
    ".",
    "$",
    "$x",
    ":=",
    "=",
    ",",
    "\"",
    "`",
    "'",
    "\\",
    "/*",
    "*/",
    "\n",
    "é",
    "\0",
    "if ",
    "else ",
    "end",
    "{{ end }}",
    "{{ else }}",
    "range ",
    "with ",
    "define \"a\"",
    "template \"a\" ",
    "block \"a\" .",
    "break",
    "nil",
    "true",
    "-1",
    "0",
    "3",
    "1.5",
    "1e400",
    "0x1p-2",
    "9223372036854775807",
    "\"a\"",
    "\"%5.2[1]*v%d\"",
    ".Alerts",
    ".Labels",
    ".StartsAt",
    ".CommonLabels",
    "(index .Alerts 0)",
    ".SortedPairs",
    ".Names",
    ".Format \"Jan 2 2006 .000 MST -07\"",
    ".Add ",
    ".Round ",
    ".Hour",
    "and ",
    "or ",
    "not ",
    "eq ",
    "lt ",
    "len ",
    "index ",
    "slice ",
    "print ",
    "printf ",
    "html ",
    "js ",
    "urlquery ",
    "call ",
    "toJson ",
    "list ",
    "dict ",
    "append ",
    "join ",
    "match ",
    "reReplaceAll ",
    "title ",
    "toDate ",
    "tz ",
    "date ",
    "since ",
    "humanizeDuration ",
    "humanize ",
    "toTime ",
    "toDuration ",
    "parseDuration ",
    "stripDomain ",
    "safeHtml ",
    "safeUrl ",
    "base64decode ",
    "routeLabels \"a\"",
    "<",
    ">",
    "<a href=\"",
    "<a b=",
    "<script>",
    "</script>",
    "<style>",
    "url(",
    "<!--",
    "-->",
    "<title>",
    "//",
    "${",
    "&#34;",
    "style='",
    "onclick=\"",
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Any template produces output or an error, and never panics.
    #[test]
    fn no_template_panics(parts in prop::collection::vec(prop::sample::select(PARTS), 0..30)) {
        let _ = expand(&parts.concat());
        // Wrapped in a single action, the input parses more often.
        let _ = expand(&format!("{{{{ {} }}}}", parts.join(" ")));
    }

    /// Functions must not panic for any number or type of arguments.
    #[test]
    fn no_call_panics(
        function in prop::sample::select(PARTS),
        arguments in prop::collection::vec(prop::sample::select(VALUES), 0..4),
        before in prop::sample::select(VALUES),
    ) {
        let _ = expand(&format!("{{{{ {function} {} }}}}", arguments.join(" ")));
        let _ = expand(&format!("{{{{ {before} | {function} {} }}}}", arguments.join(" ")));
        let _ = expand(&format!("{{{{ ({before}){function} {} }}}}", arguments.join(" ")));
    }
}

const VALUES: &[&str] = &[
    "nil",
    "true",
    "0",
    "-1",
    "1",
    "1e300",
    "-9223372036854775808",
    "9223372036854775807",
    "0.1",
    "\"\"",
    "\"é%s\"",
    "\"(\"",
    "\"2006-01-02\"",
    "\"9999-12-31\"",
    "\"UTC\"",
    "\"-1h\"",
    ".",
    ".Alerts",
    ".CommonLabels",
    ".CommonLabels.Names",
    "(list)",
    "(list 1 nil)",
    "(dict \"a\" nil)",
    "(index .Alerts 0).StartsAt",
    "(index .Alerts 0).EndsAt",
    "((index .Alerts 0).StartsAt.Sub (index .Alerts 0).EndsAt)",
    "(since (index .Alerts 0).EndsAt)",
    "((index .Alerts 0).EndsAt.Add 9223372036854775807)",
    "(safeHtml \"<b>\")",
    "(toDuration -1e300)",
    "(toTime 9e9)",
    "(query \"up\")",
];
