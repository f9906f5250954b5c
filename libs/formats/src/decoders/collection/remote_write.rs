//! Encodes collections as remote-write requests. The labels of a series are written once for all consecutive
//! collections with the same dictionary.

use std::ops::Range;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use prost::Message as _;
use saturn_model::Exemplar;
use saturn_model::varint::put_varint;

use super::dictionary::{Dictionary, DictionaryEntry};
use super::{Collection, is_absent};
use crate::fields::{WIRE_BYTES, WIRE_FIXED64, WIRE_VARINT};
use crate::prometheus::auxiliary::PbExemplar;
use crate::prometheus::histogram::PbHistogram;
use crate::prometheus::remote_write::{put_bytes, put_metadata};

/// Groups consecutive collections of one source that have the same dictionary. The samples of each series
/// keep their order.
fn runs(collections: &[Collection]) -> Vec<Vec<&Collection>> {
    let (mut runs, mut latest): (Vec<Vec<&Collection>>, _) = (Vec::new(), HashMap::<u64, usize>::new());
    for collection in collections {
        let continues_run = |run: &&mut Vec<&Collection>| {
            collection.is_regular && run[0].dictionary.id() == collection.dictionary.id()
        };
        match latest.get(&collection.source).map(|at| &mut runs[*at]).filter(continues_run) {
            Some(run) => run.push(collection),
            None => {
                latest.insert(collection.source, runs.len());
                runs.push(vec![collection]);
            }
        }
    }
    runs
}

/// Appends a field whose content `fill` writes. Most are short enough for one byte of length.
#[inline]
fn put_message(out: &mut Vec<u8>, number: u64, fill: impl FnOnce(&mut Vec<u8>)) {
    out.extend([(number << 3 | WIRE_BYTES) as u8, 0]);
    let start = out.len();
    fill(out);
    match out.len() - start {
        short @ ..0x80 => out[start - 1] = short as u8,
        long => {
            let mut len = Vec::new();
            put_varint(&mut len, long as u64);
            out.splice(start - 1..start, len);
        }
    }
}

#[inline]
fn put_number(out: &mut Vec<u8>, number: u64, value: u64) {
    if value != 0 {
        put_varint(out, number << 3 | WIRE_VARINT);
        put_varint(out, value);
    }
}

#[inline]
fn put_double(out: &mut Vec<u8>, number: u64, value: f64) {
    if value.to_bits() != 0 {
        put_varint(out, number << 3 | WIRE_FIXED64);
        out.extend(value.to_le_bytes());
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Version {
    V1,
    V2,
}

fn put_samples(out: &mut Vec<u8>, run: &[&Collection], at: usize, version: Version) {
    for collection in run.iter().filter(|collection| !is_absent(collection.values[at])) {
        let detail = collection.detail(at);
        let time_ms = detail.and_then(|detail| detail.time_ms).unwrap_or(collection.time_ms);
        let start_ms =
            detail.filter(|_| version == Version::V2).map_or(0, |detail| detail.start_ms.cast_unsigned());
        match detail.and_then(|detail| detail.histogram.as_ref()) {
            Some(histogram) => put_message(out, if version == Version::V1 { 4 } else { 3 }, |out| {
                out.extend(PbHistogram::from_model(time_ms, histogram).encode_to_vec());
                put_number(out, 17, start_ms);
            }),
            None => put_message(out, 2, |out| {
                put_double(out, 1, collection.values[at]);
                put_number(out, 2, time_ms.cast_unsigned());
                put_number(out, 3, start_ms);
            }),
        }
    }
}

fn exemplars<'a>(run: &[&'a Collection], at: usize) -> impl Iterator<Item = &'a Exemplar> {
    run.iter().filter_map(move |collection| collection.detail(at)).flat_map(|detail| &detail.exemplars)
}

/// Returns the indexes of the series that have a sample or an exemplar.
fn nonempty_series(run: &[&Collection]) -> impl Iterator<Item = usize> {
    (0..run[0].values.len()).filter(|at| {
        run.iter().any(|collection| !is_absent(collection.values[*at]))
            || exemplars(run, *at).next().is_some()
    })
}

/// Encodes a `prometheus.WriteRequest`.
pub fn remote_write_1(collections: &[Collection]) -> Vec<u8> {
    let mut out = Vec::new();
    for run in runs(collections) {
        let dictionary = &run[0].dictionary;
        for at in nonempty_series(&run) {
            put_message(&mut out, 1, |out| {
                for (name, value) in dictionary.labels(at) {
                    put_message(out, 1, |out| {
                        put_bytes(out, 1, name.as_bytes());
                        put_bytes(out, 2, value.as_bytes());
                    });
                }
                put_samples(out, &run, at, Version::V1);
                exemplars(&run, at)
                    .for_each(|one| put_bytes(out, 3, &PbExemplar::from_model(one).encode_to_vec()));
            });
        }
        if run.iter().any(|collection| collection.includes_metadata) {
            dictionary.metadata().for_each(|metadata| put_metadata(&mut out, metadata));
        }
    }
    out
}

/// The symbol table of a remote-write 2.0 request that is being built.
#[derive(Default)]
struct Symbols<'a> {
    numbers: HashMap<&'a str, u32>,
    out: Vec<u8>,
    /// Targets of one kind share their entries, and differ in the values of their common labels. So the
    /// strings of an entry are looked up once for each set of common label names. This maps the set's number
    /// and the entry to a range in `references`.
    entries: HashMap<(usize, *const DictionaryEntry), Range<usize>>,
    references: Vec<Reference>,
    common_names: HashMap<Vec<&'a str>, usize>,
}

#[derive(Clone, Copy)]
enum Reference {
    Symbol(u32),
    /// The value of the common label at this index.
    Common(u32),
}

/// A dictionary's common labels: the number of their set of names, and their values with the symbol of each.
struct CommonLabels<'a>(usize, Vec<(&'a str, u64)>);

impl<'a> Symbols<'a> {
    fn number(&mut self, text: &'a str) -> u64 {
        let next = self.numbers.len() as u32;
        u64::from(*self.numbers.entry(text).or_insert_with(|| {
            put_bytes(&mut self.out, 4, text.as_bytes());
            next
        }))
    }

    fn common(&mut self, dictionary: &'a Dictionary) -> CommonLabels<'a> {
        let (names, values) =
            dictionary.common.iter().map(|(name, value)| (name, (value, self.number(value)))).unzip();
        let next = self.common_names.len();
        CommonLabels(*self.common_names.entry(names).or_insert(next), values)
    }

    fn put_series(
        &mut self,
        out: &mut Vec<u8>,
        dictionary: &'a Dictionary,
        at: usize,
        CommonLabels(names, values): &CommonLabels<'a>,
    ) {
        let key = (*names, Arc::as_ptr(&dictionary.entries[at]));
        let range = self.entries.get(&key).cloned().unwrap_or_else(|| {
            let start = self.references.len();
            for (name, value) in dictionary.labels(at) {
                let name = Reference::Symbol(self.number(name) as u32);
                let value = match values.iter().position(|(common, _)| std::ptr::eq(*common, value)) {
                    Some(index) => Reference::Common(index as u32),
                    None => Reference::Symbol(self.number(value) as u32),
                };
                self.references.extend([name, value]);
            }
            self.entries.insert(key, start..self.references.len());
            start..self.references.len()
        });
        put_message(out, 1, |out| {
            for reference in &self.references[range] {
                match *reference {
                    Reference::Symbol(symbol) => put_varint(out, symbol.into()),
                    Reference::Common(index) => put_varint(out, values[index as usize].1),
                }
            }
        });
    }

    fn put_labels(&mut self, out: &mut Vec<u8>, labels: impl Iterator<Item = (&'a str, &'a str)>) {
        put_message(out, 1, |out| {
            for (name, value) in labels {
                put_varint(out, self.number(name));
                put_varint(out, self.number(value));
            }
        });
    }
}

/// Encodes an `io.prometheus.write.v2.Request`.
pub fn remote_write_2(collections: &[Collection]) -> Vec<u8> {
    let mut out = Vec::with_capacity(collections.iter().map(|collection| 40 * collection.values.len()).sum());
    let mut symbols = Symbols::default();
    // Enough capacity for the metrics of a host.
    symbols.numbers.reserve(800);
    symbols.entries.reserve(800);
    symbols.number("");
    for run in runs(collections) {
        let (dictionary, includes_metadata) =
            (&run[0].dictionary, run.iter().any(|collection| collection.includes_metadata));
        let common = symbols.common(dictionary);
        for at in nonempty_series(&run) {
            put_message(&mut out, 5, |out| {
                symbols.put_series(out, dictionary, at, &common);
                put_samples(out, &run, at, Version::V2);
                for exemplar in exemplars(&run, at) {
                    put_message(out, 4, |out| {
                        symbols.put_labels(out, exemplar.labels.iter());
                        put_double(out, 2, exemplar.value);
                        put_number(out, 3, exemplar.timestamp.0.cast_unsigned());
                    });
                }
                if let Some(metadata) = dictionary.entries[at].metadata.as_ref().filter(|_| includes_metadata)
                {
                    put_message(out, 5, |out| {
                        put_number(out, 1, metadata.kind.number().into());
                        put_number(out, 3, symbols.number(&metadata.help));
                        put_number(out, 4, symbols.number(&metadata.unit));
                    });
                }
            });
        }
    }
    [symbols.out, out].concat()
}
