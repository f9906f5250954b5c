//! Imports samples from VictoriaMetrics's `/api/v1/export`, which returns one line of JSON per series and
//! block.

use anyhow::Context as _;
use saturn_formats::decoders::Warnings;
use saturn_formats::decoders::json_lines::parse_line;

use super::writer::RemoteWriter;
use super::{ServerImportArgs, TimeSlices};
use crate::api::ApiClient;
use crate::terminal::output::print_stderr;
use crate::terminal::progress::Progress;
use crate::time::unix_seconds;

pub(super) async fn import(args: &ServerImportArgs, writer: &mut RemoteWriter<'_>) -> anyhow::Result<()> {
    let server = ApiClient::foreign(&args.url, &args.source_header)?;
    let mut slices = TimeSlices::new(args.what.bounds_ms()?);
    args.what.matchers()?;
    let all = [r#"{__name__!=""}"#.to_owned()];
    let selectors = if args.what.selectors.is_empty() { &all[..] } else { &args.what.selectors };
    let mut progress = Progress::start();
    let mut warnings = Warnings::default();
    while let Some((start, end)) = slices.next() {
        let times = [("start", unix_seconds(start)), ("end", unix_seconds(end))];
        let mut form: Vec<(&str, String)> = times.to_vec();
        form.extend(selectors.iter().map(|selector| ("match[]", selector.clone())));
        let text = server.post_form("/api/v1/export", &form).await?;
        let mut samples = 0;
        for line in text.lines() {
            let series = parse_line(line.as_bytes(), jiff::Timestamp::now().as_millisecond(), &mut warnings)
                .with_context(|| format!("{} sent an unexpected line: {line:.200}", server.address()))?;
            let Some(series) = series else { continue };
            samples += series.samples.len();
            writer.push(series).await?;
        }
        slices.advance(samples);
        slices.show(&mut progress, writer.summary.samples);
    }
    progress.clear();

    for warning in warnings.messages() {
        print_stderr(&format!("warning: {}\n", warning.escape_debug()));
    }
    Ok(())
}
