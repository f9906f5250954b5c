//! Extracts code blocks from the documentation, for tests that run them verbatim.

use anyhow::{Context as _, Result};

/// Reads a Markdown file by its path in the repository.
pub(crate) fn page(path: &str) -> Result<String> {
    std::fs::read_to_string(format!("../{path}")).context(path.to_owned())
}

/// Returns the language and the content of each fenced code block.
pub(crate) fn blocks(markdown: &str) -> impl Iterator<Item = (&str, &str)> {
    markdown.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// Returns all blocks of a language. The caller names each block, so its test fails when a block is added to
/// the page.
pub(crate) fn all<'a, const N: usize>(markdown: &'a str, language: &str) -> Result<[&'a str; N]> {
    let found: Vec<&str> =
        blocks(markdown).filter(|block| block.0 == language).map(|block| block.1).collect();
    found
        .as_slice()
        .try_into()
        .with_context(|| format!("the test knows {N} blocks of {language}, the page has {found:#?}"))
}

/// Returns the first block that starts with `beginning`.
pub(crate) fn beginning_with<'a>(markdown: &'a str, beginning: &str) -> Result<&'a str> {
    let found = blocks(markdown).map(|block| block.1).find(|text| text.starts_with(beginning));
    found.with_context(|| format!("no block begins with {beginning:?}"))
}

#[test]
fn blocks_have_their_languages() {
    let markdown = "a\n```sh\nb\nc\n```\nd\n```text\ne\n```\n";
    assert_eq!(blocks(markdown).collect::<Vec<_>>(), [("sh", "b\nc"), ("text", "e")]);
    assert!(all::<1>(markdown, "sh").is_ok() && all::<2>(markdown, "sh").is_err());
}
