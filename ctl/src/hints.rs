//! Suggests the right command for habits from promtool, amtool and other tools.

/// The first words of a command line, and what to run instead. The first match wins.
const HINTS: &[(&str, &str)] = &[
    ("check rules", "saturnctl rules check FILE"),
    (
        "check config",
        "saturn check --config.file FILE for the server, or saturn-agent check for a prometheus.yml",
    ),
    ("check web-config", "saturn check --config.file FILE"),
    ("check healthy", "saturnctl doctor"),
    ("check ready", "saturnctl doctor"),
    ("check-config", "saturnctl alerts config check FILE"),
    (
        "check",
        "saturnctl rules check, saturnctl alerts config check, saturnctl dashboard check or saturn check",
    ),
    ("test", "saturnctl rules test FILE"),
    ("query series", "saturnctl series SELECTOR"),
    ("query labels", "saturnctl labels NAME"),
    ("query", "saturnctl query instant EXPRESSION, or saturnctl query range EXPRESSION"),
    ("tsdb analyze", "saturnctl metrics cardinality"),
    ("tsdb dump", "saturnctl export openmetrics"),
    ("tsdb create-blocks-from rules", "saturnctl rules backfill"),
    ("tsdb create-blocks-from", "saturnctl import openmetrics FILE"),
    ("tsdb", "saturnctl storage inspect"),
    ("silence add", "saturnctl alerts silence add MATCHER --comment TEXT"),
    ("silence expire", "saturnctl alerts silence expire ID"),
    ("silence", "saturnctl alerts silence ls"),
    ("alerts silence query", "saturnctl alerts silence ls"),
    ("alerts query", "saturnctl alerts ls"),
    ("alert", "saturnctl alerts ls"),
    ("config routes", "saturnctl alerts config route FILE LABEL=VALUE"),
    ("config get-contexts", "saturnctl profile ls"),
    ("config use-context", "saturnctl profile use NAME"),
    ("context", "saturnctl profile ls, or saturnctl profile use NAME"),
    ("config", "saturnctl alerts config get"),
    ("status", "saturnctl ring status, or saturnctl doctor"),
    ("cluster", "saturnctl ring status"),
    ("version", "saturnctl --version"),
];
/// Flags of other tools, and their names here.
const FLAGS: [(&str, &str); 5] = [
    ("--cacert", "--ca-file"),
    ("--cert", "--client-cert-file"),
    ("--url", "--address"),
    ("--alertmanager.url", "--address"),
    ("--http.config.file", "--key-file or --user"),
];

/// Returns a hint for a command line that does not parse. `arguments` lacks the name of the program.
pub(crate) fn hint(command: &clap::Command, arguments: &[String]) -> Option<String> {
    let mut names = arguments.iter().map(|argument| argument.split('=').next().unwrap_or_default());
    if let Some((other, own)) = names.find_map(|name| FLAGS.into_iter().find(|(other, _)| *other == name)) {
        return Some(format!("use {own} instead of {other}"));
    }
    // All global flags take a value.
    let mut words = arguments;
    while let [flag, rest @ ..] = words
        && flag.starts_with('-')
    {
        words = if flag.contains('=') { rest } else { rest.get(1..)? };
    }
    let named = words.iter().try_fold(command, |parent, word| parent.find_subcommand(word).ok_or(parent));
    if !named.err()?.has_subcommands() {
        return None;
    }
    let line = words.join(" ") + " ";
    let (_, hint) = HINTS.iter().find(|(habit, _)| line.starts_with(&format!("{habit} ")))?;
    Some(format!("run {hint}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn hint_for(line: &str) -> Option<String> {
        hint(&crate::Cli::command(), &Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn habits_get_the_matching_command() {
        for (line, expected) in [
            ("check rules a.yml", "rules check"),
            ("--address http://a -o=json query up", "query instant"),
            ("silence add a=b", "alerts silence add"),
            ("version", "--version"),
            ("alerts ls --alertmanager.url=http://a", "--address"),
        ] {
            assert!(hint_for(line).is_some_and(|hint| hint.contains(expected)), "{line}");
        }
        assert_eq!(
            ["query instant --wrong", "query", "frobnicate", "--address"].map(hint_for),
            [None, None, None, None]
        );
    }

    #[test]
    fn suggested_commands_exist() {
        for suggestion in HINTS.iter().flat_map(|(_, hint)| hint.split("saturnctl ").skip(1)) {
            let words = suggestion
                .split([' ', ','])
                .take_while(|word| word.starts_with(char::is_lowercase) && *word != "or");
            let command = words.fold(crate::Cli::command(), |parent, word| {
                parent.find_subcommand(word).expect(word).clone()
            });
            assert!(!command.is_subcommand_required_set() || suggestion.starts_with("--"), "{suggestion}");
        }
    }
}
