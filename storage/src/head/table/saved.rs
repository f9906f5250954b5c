//! The series tables in a checkpoint. A block has entries that can be loaded in any order. Each begins with its tenant
//! and its kind:
//!
//! | kind | content |
//! |---|---|
//! | `r` | the number of a page of rows; the page |
//! | `p` | a label name; a number of values; for each, its text, the ID of its pair, and its posting |
//!
//! Appends continue meanwhile, so the tables are saved after the shards, and keep only the series that a shard has.

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::varint::put_varint;
use saturn_model::{ShardId, TenantId};

use super::rows::Page;
use super::{Reading, SeriesTable, SeriesTables, Slot};
use crate::auxiliary::put_string;
use crate::error::StorageError;
use crate::head::postings::Posting;
use crate::wire::{BLOCK_BYTES, PutBlock, Reader};

const ROWS: u8 = b'r';
const PAIRS: u8 = b'p';

/// Collects entries into blocks.
struct Blocks<'a> {
    block: Vec<u8>,
    put: PutBlock<'a>,
}

impl Blocks<'_> {
    /// Begins an entry. The caller holds no lock, because this may write.
    fn entry(&mut self, tenant: &TenantId, kind: u8) -> Result<&mut Vec<u8>, StorageError> {
        if self.block.len() >= BLOCK_BYTES {
            (self.put)(&self.block)?;
            self.block.clear();
        }
        put_string(&mut self.block, tenant.as_str());
        self.block.push(kind);
        Ok(&mut self.block)
    }
}

impl SeriesTables {
    /// Passes the blocks of all tables to `put`. No series may be removed meanwhile.
    pub(crate) fn save(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        let mut blocks = Blocks { block: Vec::new(), put };
        for (tenant, table) in self.all() {
            table.reading().save(&tenant, &mut blocks)?;
        }
        (blocks.put)(&blocks.block)
    }

    /// Loads a block from [`SeriesTables::save`]. Returns `None` if it is invalid.
    pub(crate) fn load(&self, block: &[u8]) -> Option<()> {
        let reader = &mut Reader::new(block);
        while !reader.is_empty() {
            let table = self.get_or_create(&TenantId::new(reader.string()?).ok()?);
            match reader.u8()? {
                ROWS => {
                    let number = reader.number()?;
                    let page = Page::load(reader)?;
                    table.state.write().rows.put_page(number, page);
                }
                PAIRS => {
                    let name = reader.string()?;
                    let values = (0..reader.count()?).map(|_| {
                        Some((Arc::from(reader.string()?), reader.number()?, Posting::load(reader)?))
                    });
                    let values = values.collect::<Option<_>>()?;
                    table.state.write().symbols.load(name, values);
                }
                _ => return None,
            }
        }
        Some(())
    }

    /// Drops the loaded series that no shard has [claimed](SeriesTable::claim). Returns `None` if one has no row.
    pub(crate) fn finish_loading(&self) -> Option<()> {
        for (_, table) in self.all() {
            let state = &mut *table.state.write();
            let slots = state.rows.slots();
            if state.all.max().is_some_and(|last| last >= slots) {
                return None;
            }

            let mut vacant = RoaringBitmap::new();
            vacant.insert_range(..slots);
            vacant.remove_run_compression();
            vacant -= &state.all;
            state.symbols.finish_loading(&vacant);
            state.rows.free(&vacant);
            state.update_load();
        }
        Some(())
    }
}

impl SeriesTable {
    /// Records that a loaded shard has these series.
    pub(in crate::head) fn claim(&self, shard: ShardId, mut slots: Vec<Slot>) {
        slots.sort_unstable();
        let slots = RoaringBitmap::from_sorted_iter(slots).unwrap_or_default();
        if !slots.is_empty() {
            let mut state = self.state.write();
            state.all |= &slots;
            state.shards.insert(shard, Posting::from_bitmap(slots));
        }
    }
}

impl Reading {
    /// The rows come last, so that each slot of a posting has one.
    fn save(&self, tenant: &TenantId, blocks: &mut Blocks<'_>) -> Result<(), StorageError> {
        let names = Vec::from_iter(self.state().symbols.names().map(|name| Arc::clone(&name.text)));
        for name in names {
            for mut values in self.batches(&name, "") {
                while !values.is_empty() {
                    let mut bytes = 0;
                    let fitting = values.iter().take_while(|(value, _)| {
                        bytes += value.len();
                        bytes - value.len() < BLOCK_BYTES
                    });
                    let count = fitting.count();

                    let out = blocks.entry(tenant, PAIRS)?;
                    put_string(out, &name);
                    put_varint(out, count as u64);
                    self.for_each(values.drain(..count), |state, (value, pair)| {
                        put_string(out, &value);
                        put_varint(out, pair.into());
                        state.symbols.posting(pair).save(out);
                    });
                }
            }
        }

        let mut page = Vec::new();
        for number in 0.. {
            page.clear();
            let is_last = self.state().rows.page(number).is_none_or(|own| {
                own.save(&mut page);
                !own.is_full()
            });
            if !page.is_empty() {
                let out = blocks.entry(tenant, ROWS)?;
                put_varint(out, number as u64);
                out.extend_from_slice(&page);
            }
            if is_last {
                break;
            }
        }
        Ok(())
    }
}
