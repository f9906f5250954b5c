//! Accepts URLs as people type them, such as `/api/v1/query?query=up{job="a"}>0`.
//!
//! The `http` crate rejects a few characters that Prometheus accepts, so they are percent-encoded before hyper
//! reads them. Only the first line of a connection is changed: finding later requests would mean parsing the
//! message framing a second time.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use percent_encoding::percent_encode_byte;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A position in the first request line.
#[derive(Clone, Copy, PartialEq)]
enum Position {
    Method,
    Path,
    Query,
    AfterUrl,
}

/// A connection whose first URL is percent-encoded where necessary. HTTP/2 passes unchanged, because its preface
/// reads as a request for `*`.
pub(crate) struct EscapedStream<S> {
    stream: S,
    position: Position,
    /// Escaped bytes that have not been read yet.
    pending: Bytes,
    was_escaped: Arc<AtomicBool>,
}

impl<S> EscapedStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, position: Position::Method, pending: Bytes::new(), was_escaped: Arc::default() }
    }

    /// A flag that is set once a character has been encoded.
    pub(crate) fn was_escaped(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.was_escaped)
    }

    /// Advances over the next bytes of the connection. Returns their replacement, if they need one.
    fn escape(&mut self, bytes: &[u8]) -> Option<Bytes> {
        let mut escaped = Vec::new();
        let mut copied = 0;
        for (at, byte) in bytes.iter().enumerate() {
            match (self.position, byte) {
                (Position::AfterUrl, _) => break,
                (Position::Method, b' ') => self.position = Position::Path,
                (Position::Path, b'?') => self.position = Position::Query,
                (Position::Path | Position::Query, b' ' | b'\n') => self.position = Position::AfterUrl,
                (Position::Path, b'<' | b'>' | b'`') | (Position::Query, b'<' | b'>' | b'"') => {
                    escaped.extend_from_slice(&bytes[copied..at]);
                    escaped.extend_from_slice(percent_encode_byte(*byte).as_bytes());
                    copied = at + 1;
                }
                _ => {}
            }
        }
        if escaped.is_empty() {
            return None;
        }

        self.was_escaped.store(true, Ordering::Relaxed);
        escaped.extend_from_slice(&bytes[copied..]);
        Some(escaped.into())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EscapedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let Some(escaped) = self.escape(&buffer.filled()[start..]) else { return Poll::Ready(Ok(())) };
            self.pending = escaped;
            buffer.set_filled(start);
        }

        let len = self.pending.len().min(buffer.remaining());
        buffer.put_slice(&self.pending.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EscapedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    async fn read_in_parts(sent: &str, part_bytes: usize) -> String {
        let mut stream = EscapedStream::new(sent.as_bytes());
        let mut part = vec![0; part_bytes];
        let mut all = Vec::new();
        while let len @ 1.. = stream.read(&mut part).await.unwrap() {
            all.extend_from_slice(&part[..len]);
        }
        String::from_utf8(all).unwrap()
    }

    #[tokio::test]
    async fn only_the_url_changes_however_the_bytes_arrive() {
        let rest = "\r\nIf-Match: \"a\"\r\n\r\nGET /?<\"body\">";
        for (sent, expected) in [
            ("POST /<a>?q=\"é\"%20>1 HTTP/1.1", "POST /%3Ca%3E?q=%22é%22%20%3E1 HTTP/1.1"),
            ("PRI * HTTP/2.0", "PRI * HTTP/2.0"),
        ] {
            for part_bytes in 1..80 {
                assert_eq!(
                    read_in_parts(&format!("{sent}{rest}"), part_bytes).await,
                    format!("{expected}{rest}")
                );
            }
        }
    }

    #[tokio::test]
    async fn every_printable_character_gives_a_valid_url() {
        for character in '!'..='~' {
            let line = read_in_parts(&format!("GET /{character}?{character}"), 64).await;
            assert!(line["GET ".len()..].parse::<hyper::Uri>().is_ok(), "{line}");
        }
    }
}
