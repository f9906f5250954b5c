//! Checks that the paths in documents exist, and so do the headings that links point to.
//!
//! Two things count as a path: the target of a relative link, and a span in backticks that looks like a file
//! or directory of the repository. Placeholders (`docs/*.md`), things outside the repository
//! (`./bin/saturn`, `data/LOCK`) and code blocks do not count.
//!
//! `docs/` is also published as a site: its table of contents must list each page, and no link may leave it.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, Options, Parser, Tag};

use super::Finding;

/// Suffixes that make a span with a slash a source path wherever it begins.
const SOURCE_SUFFIXES: &[&str] = &[".rs", ".toml", ".proto"];

const SITE: &str = "docs/";
const CONTENTS: &str = "docs/SUMMARY.md";

/// Checks the texts of all documents, by their paths; `files` are the files of the repository.
pub(super) fn check(documents: &BTreeMap<&str, String>, files: &BTreeSet<String>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in documents {
        let page = path.strip_prefix(SITE).filter(|_| *path != CONTENTS);
        if page
            .zip(documents.get(CONTENTS))
            .is_some_and(|(page, contents)| !contents.contains(&format!("({page})")))
        {
            findings.push(Finding::new(path, 1, format!("{CONTENTS} lacks this page")));
        }
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            let problem = match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains(':') =>
                {
                    follow(path, &dest_url, documents, files)
                        .err()
                        .map(|why| format!("link to {dest_url}: {why}"))
                }
                Event::Code(span) if looks_like_path(&span, files) => {
                    let exists = ["", path].iter().any(|from| find(from, &span, files).is_some())
                        || ends_a_path(&span, files);
                    (!exists).then(|| format!("`{span}`: no such file or folder"))
                }
                _ => None,
            };
            findings.extend(
                problem.map(|problem| Finding::new(path, text[..range.start].split('\n').count(), problem)),
            );
        }
    }
    findings
}

/// Checks a link, and returns the reason if it is broken.
fn follow(
    from: &str,
    link: &str,
    documents: &BTreeMap<&str, String>,
    files: &BTreeSet<String>,
) -> Result<(), &'static str> {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let path =
        if file.is_empty() { from.to_owned() } else { find(from, file, files).ok_or("no such file")? };
    if from.starts_with(SITE) && !(path.starts_with(SITE) && files.contains(&path)) {
        return Err("the site has no such page; name the path in backticks");
    }
    let has_heading = |text: &String| anchors(text).any(|anchor| anchor == heading);
    if heading.is_empty() || documents.get(&*path).is_some_and(has_heading) {
        Ok(())
    } else {
        Err("no such heading")
    }
}

/// The anchors that GitHub and mdBook generate for the headings.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = Parser::new(text)
        .into_offset_iter()
        .filter(|(event, _)| matches!(event, Event::Start(Tag::Heading { .. })));
    headings.map(|(_, range)| {
        let words = text[range].trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    })
}

/// Whether a span in backticks looks like a file or directory of the repository.
fn looks_like_path(span: &str, files: &BTreeSet<String>) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    let Some((first, rest)) = span.split_once('/') else { return false };
    if first.is_empty() || first == "." || !span.chars().all(plain) {
        return false;
    }
    // A directory is written with a trailing slash; `rate/increase` and `text/plain` are not paths.
    let has_file_name = rest.rsplit('/').next().is_some_and(|name| name.contains('.'));
    let is_source = SOURCE_SUFFIXES.iter().any(|suffix| span.ends_with(suffix));
    is_source || ((span.ends_with('/') || has_file_name) && is_directory(first, files))
}

/// Resolves `target` relative to the file `from`, if it is a file or a non-empty directory.
fn find(from: &str, target: &str, files: &BTreeSet<String>) -> Option<String> {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    let path = parts.join("/");
    (path.is_empty() || files.contains(&path) || is_directory(&path, files)).then_some(path)
}

/// Whether a source file's path ends in `span`: within a paragraph about `node/`, `http/write.rs` will do.
fn ends_a_path(span: &str, files: &BTreeSet<String>) -> bool {
    let suffix = format!("/{span}");
    files.iter().any(|file| file.ends_with(&suffix))
}

fn is_directory(path: &str, files: &BTreeSet<String>) -> bool {
    let prefix = format!("{path}/");
    files.range(prefix.clone()..).next().is_some_and(|file| file.starts_with(&prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(path: &str, text: &str) -> Vec<String> {
        let files =
            ["README.md", "docs/glossary.md", "docs/adr/0001-first.md", "node/src/config.rs", "deploy/a.sh"];
        let files = files.iter().map(|&file| file.to_owned()).collect();
        let documents = [("docs/glossary.md", "# Words, `all`".to_owned()), (path, text.to_owned())];
        check(&documents.into(), &files).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn links_are_followed_from_their_document() {
        assert!(
            texts("README.md", "# Here\n[x](docs/glossary.md#words-all), [z](docs/adr/) [w](#here)")
                .is_empty()
        );
        assert!(texts("README.md", "[x](https://example.org/a.md) [m](mailto:a@b.c)").is_empty());
        assert_eq!(
            texts("docs/a.md", "ok\n[x](README.md)"),
            ["docs/a.md:2: link to README.md: no such file"]
        );
        assert_eq!(texts("README.md", "[x](../outside.md)").len(), 1);
    }

    #[test]
    fn the_site_has_no_dead_ends() {
        assert_eq!(texts("docs/a.md", "[x](glossary.md#words) [y](../README.md) [z](adr/)").len(), 3);
        assert_eq!(texts(CONTENTS, ""), ["docs/glossary.md:1: docs/SUMMARY.md lacks this page"]);
    }

    #[test]
    fn spans_that_look_like_paths_must_exist() {
        assert!(
            texts("README.md", "`node/src/config.rs`, `docs/adr/`, `node/` and `deploy/a.sh`").is_empty()
        );
        assert_eq!(
            texts("README.md", "see `node/src/setting.rs`"),
            ["README.md:1: `node/src/setting.rs`: no such file or folder"]
        );
        assert_eq!(texts("README.md", "`docs/rfc/` `deploy/b.sh` `gone/src/lib.rs`").len(), 3);
    }

    #[test]
    fn spans_that_are_not_paths_are_ignored() {
        let text = "`rate/increase`, `text/plain`, `/api/v1/write`, `./bin/saturn`, `docs/adr/NNNN-*.md`, `data/LOCK`";
        assert!(texts("README.md", text).is_empty());
        assert!(texts("README.md", "```\n[x](none.md) `docs/none.md`\n```").is_empty());
    }
}
