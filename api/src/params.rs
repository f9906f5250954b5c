//! Request parameters from the URL and the form body, with times and durations in Prometheus's formats.

use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use saturn_formats::decoders::isolation::reject_filters;
use saturn_model::{Matcher, TimestampMs};
use saturn_promql::{parse_duration, parse_selector};
use saturn_ring::SettingUnit;

use super::error::ApiError;
use super::filters::{self, Filtering};
use crate::dry_run;
use crate::flag::parse_flag;
use crate::form::{FormUsed, has_form, read_form};
use crate::label_filters::LabelFilters;
use crate::parameters::DRY_RUN;

/// Parses the value of a tenant or key setting, as operators write it.
///
/// # Errors
///
/// With the expected form.
pub fn parse_setting(unit: SettingUnit, text: &str) -> Result<u64, &'static str> {
    unit.parse(text, |text| parse_duration(text).ok())
}

/// The parameters of a request, in their original order.
pub struct Params {
    pairs: Vec<(String, String)>,
    /// The number of parameters that come from the URL. The others come from the form.
    in_url: usize,
    /// The filters of the credential, which the parameters can only narrow.
    access: LabelFilters,
}

/// The parameters in the URL, for handlers that read the body themselves.
pub struct UrlParams(pub Params);

impl<S: Send + Sync> FromRequestParts<S> for UrlParams {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Params::new(parts, b"").map(Self)
    }
}

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        if !has_form(&parts.headers) {
            return Self::new(&parts, b"");
        }
        let form = read_form(body).await?;
        if let Some(used) = parts.extensions.get::<FormUsed>() {
            used.set();
        }
        Self::new(&parts, &form)
    }
}

impl FromIterator<(String, String)> for Params {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(pairs: T) -> Self {
        let pairs: Vec<_> = pairs.into_iter().collect();
        Self { in_url: pairs.len(), pairs, access: LabelFilters::default() }
    }
}

impl Params {
    fn new(parts: &Parts, form: &[u8]) -> Result<Self, ApiError> {
        let query = parts.uri.query().unwrap_or_default().as_bytes();
        let mut pairs: Vec<(String, String)> = form_urlencoded::parse(query).into_owned().collect();
        let in_url = pairs.len();
        pairs.extend(form_urlencoded::parse(form).into_owned().take(PARAMETERS_MAX + 1));
        if pairs.len() > PARAMETERS_MAX {
            return Err(ApiError::bad_data(format!(
                "request exceeds the limit of {PARAMETERS_MAX} parameters"
            )));
        }
        if parts.extensions.get() == Some(&Filtering::Rejected) {
            reject_filters(pairs.iter().map(|(name, _)| name))?;
        }
        Ok(Self { pairs, in_url, access: parts.extensions.get().cloned().unwrap_or_default() })
    }

    /// Whether the credential or a header restricts the request to some series.
    pub fn is_restricted(&self) -> bool {
        !self.access.is_unrestricted()
    }

    /// The first value of `name`, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// All names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// All values of `name`.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// A boolean, which is false if absent.
    pub fn flag(&self, name: &str) -> Result<bool, ApiError> {
        parse_flag(name, self.get(name).unwrap_or_default())
    }

    /// Whether the request keeps its metrics from being recommended for removal.
    pub fn counts_as_read(&self) -> Result<bool, ApiError> {
        self.flag("inspect").map(|is_inspection| !is_inspection)
    }

    /// Whether the request asks for the available data if some is missing. `partial_response` is the parameter of
    /// Thanos, and `deny_partial_response` that of VictoriaMetrics.
    pub fn accepts_partial(&self) -> bool {
        let given =
            |name| self.get(name).filter(|text| !text.is_empty()).map(|text| parse_flag(name, text).ok());
        matches!(
            [given("partial_response"), given("deny_partial_response")],
            [Some(Some(true)), None | Some(Some(false))] | [None, Some(Some(false))]
        )
    }

    /// Fails if a result lacks data for the reasons `missing`, unless the request accepts that.
    pub fn check_complete(&self, missing: &[String]) -> Result<(), ApiError> {
        if missing.is_empty() || self.accepts_partial() {
            return Ok(());
        }
        Err(ApiError::unavailable(format!(
            "{}; to get the available data, add partial_response=true, or --partial in saturnctl \
             (err-saturn-incomplete-result)",
            missing.join("; ")
        )))
    }

    /// Fails if the caller expects a dry run. Only an endpoint that has one for some of its actions must call this.
    pub fn reject_dry_run(&self) -> Result<(), ApiError> {
        dry_run::reject(self.get(DRY_RUN.name).unwrap_or_default())
    }

    /// A time, if given.
    pub fn time(&self, name: &'static str) -> Result<Option<TimestampMs>, ApiError> {
        let parse = |text| {
            // Prometheus names the parameter twice.
            let invalid =
                |e: ParseError| ApiError::parameter(name, &format!("Invalid time value for '{name}': {e}"));
            parse_time(text).map_err(invalid)
        };
        self.get(name).map(parse).transpose()
    }

    /// A required time.
    pub fn required_time(&self, name: &'static str) -> Result<TimestampMs, ApiError> {
        let text = self.all(name).next().unwrap_or_default();
        parse_time(text).map_err(|e| ApiError::parameter(name, &e.to_string()))
    }

    /// A duration in milliseconds, if given.
    pub fn duration_ms(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        let parse = |text| parse_duration_param(text).map_err(|e| ApiError::parameter(name, &e.to_string()));
        self.get(name).map(parse).transpose()
    }

    /// A required duration in milliseconds.
    pub fn required_duration_ms(&self, name: &'static str) -> Result<i64, ApiError> {
        let text = self.all(name).next().unwrap_or_default();
        parse_duration_param(text).map_err(|e| ApiError::parameter(name, &e.to_string()))
    }

    /// The query timeout, if given.
    pub fn timeout(&self) -> Result<Option<Duration>, ApiError> {
        let ms = self.duration_ms("timeout")?;
        Ok(ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0))))
    }

    /// The maximum number of results, from `limit`. Zero means no limit.
    pub fn limit(&self) -> Result<Option<usize>, ApiError> {
        let Some(text) = self.get("limit") else { return Ok(None) };
        let limit: usize = text
            .parse()
            .map_err(|_| ApiError::parameter("limit", &format!("{text:?} is not a non-negative number")))?;
        Ok(Some(limit).filter(|limit| *limit > 0))
    }

    /// The label filters. Those in the form can only narrow those in the URL, which a proxy may have set.
    pub fn filters(&self) -> Result<LabelFilters, ApiError> {
        let (in_url, in_form) = self.pairs.split_at(self.in_url);
        filters::narrow(filters::narrow(self.access.clone(), in_url)?, in_form)
    }

    /// The selectors in `match[]` with the label filters applied, one list of matchers each.
    pub fn selectors(&self) -> Result<Vec<Vec<Matcher>>, ApiError> {
        let (filters, mut selectors) = (self.filters()?, Vec::new());
        for text in self.all("match[]") {
            let selector =
                parse_selector(text).map_err(|e| ApiError::parameter("match[]", &e.to_string()))?;
            filters.charge_reads(&selector, 1)?;
            selectors.extend(filters.apply(&selector));
        }
        Ok(selectors)
    }
}

/// An invalid time or duration, with the messages of Prometheus.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ParseError {
    #[error("cannot parse {0:?} to a valid timestamp")]
    Time(String),
    #[error("cannot parse {0:?} to a valid duration")]
    Duration(String),
    #[error("cannot parse {0:?} to a valid duration. It overflows int64")]
    Overflow(String),
}

/// The earliest and the latest time of Prometheus, with which clients request an unbounded range. They send
/// them in RFC 3339 or in seconds.
const UNBOUNDED_TIMES: [(&str, f64); 2] = [
    ("-292273086-05-16T16:47:06Z", -9_223_309_901_257_974.0),
    ("292277025-08-18T07:12:54.999999999Z", 9_223_309_901_257_974.0),
];
/// The largest magnitude of a time or duration in milliseconds. It is exact in a float, and leaves room for
/// arithmetic.
const MS_MAX: f64 = 9e15;

/// Parses Unix seconds with an optional fraction, or an RFC 3339 time.
fn parse_time(text: &str) -> Result<TimestampMs, ParseError> {
    let invalid = || ParseError::Time(text.to_owned());
    let seconds = text.parse::<f64>().ok();
    for (formatted, bound) in UNBOUNDED_TIMES {
        // The seconds of the latest time round up or down, depending on the client.
        if text == formatted || seconds.is_some_and(|seconds| (seconds - bound).abs() <= 2.0) {
            return Ok(TimestampMs((MS_MAX - 1000.0).copysign(bound) as i64));
        }
    }
    if let Some(seconds) = seconds {
        return float_to_ms(seconds).map(TimestampMs).ok_or_else(invalid);
    }
    let time: jiff::Timestamp = text.parse().map_err(|_| invalid())?;
    Ok(TimestampMs(time.as_millisecond()))
}

/// Parses seconds with an optional fraction, or a Prometheus duration such as `1m30s`.
fn parse_duration_param(text: &str) -> Result<i64, ParseError> {
    let invalid = || ParseError::Duration(text.to_owned());
    if let Ok(seconds) = text.parse::<f64>() {
        return float_to_ms(seconds).ok_or_else(|| ParseError::Overflow(text.to_owned()));
    }
    parse_duration(text).map_err(|_| invalid())
}

/// Converts seconds to whole milliseconds, if the result is exact in a float.
fn float_to_ms(seconds: f64) -> Option<i64> {
    let ms = (seconds * 1000.0).round();
    (ms.abs() < MS_MAX).then_some(ms as i64)
}

/// Maximum number of parameters of a request.
const PARAMETERS_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_or_rfc3339() {
        assert_eq!(parse_time("1435781451.781"), Ok(TimestampMs(1_435_781_451_781)));
        assert_eq!(parse_time("4"), Ok(TimestampMs(4000)));
        assert_eq!(parse_time("2015-07-01T20:10:51.781Z"), Ok(TimestampMs(1_435_781_451_781)));
        for bad in ["", "yesterday", "NaN", "1e300", "inf"] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_bounds_of_prometheus_are_the_earliest_and_latest_time() {
        for text in ["-292273086-05-16T16:47:06Z", "-9223309901257974"] {
            assert_eq!(parse_time(text), parse_time("-8999999999999"), "{text}");
        }
        for text in ["292277025-08-18T07:12:54.999999999Z", "9223309901257974", "9223309901257976"] {
            assert_eq!(parse_time(text), Ok(TimestampMs(8_999_999_999_999_000)), "{text}");
        }
    }

    #[test]
    fn durations_are_seconds_or_prometheus_durations() {
        assert_eq!(parse_duration_param("15"), Ok(15_000));
        assert_eq!(parse_duration_param("0.5"), Ok(500));
        assert_eq!(parse_duration_param("1m30s"), Ok(90_000));
        assert!(parse_duration_param("1 minute").is_err());
    }
}
