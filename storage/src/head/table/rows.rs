//! The rows of a series table: flat arrays by slot. They are divided into pages, so that the table never copies more
//! than one page to grow or to close gaps.

use roaring::RoaringBitmap;
use saturn_model::ShardId;
use saturn_model::varint::put_varint;

use super::symbols::PairId;
use crate::segments::keys::SeriesKey;
use crate::wire::Reader;

/// The number of a series in its tenant's table.
pub(crate) type Slot = u32;

const PAGE_ROWS: usize = if cfg!(test) { 4 } else { 2048 };
pub(super) const SERIES_PER_PREFETCH: usize = if cfg!(test) { 3 } else { 64 };
const SAVED_ROW_BYTES: usize = SeriesKey::BYTES + 14;

/// The identity of a series.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) key: SeriesKey,
    pub(super) shard: ShardId,
    pub(super) ordinal: u32,
    /// The range of its pairs in the page.
    first_pair: u32,
    pair_count: u32,
}

impl Row {
    pub(super) fn new(key: SeriesKey, shard: ShardId, ordinal: u32) -> Self {
        Self { key, shard, ordinal, first_pair: 0, pair_count: 0 }
    }

    fn pairs(self, all: &[PairId]) -> &[PairId] {
        &all[self.first_pair as usize..][..self.pair_count as usize]
    }

    fn from_bytes(bytes: [u8; SAVED_ROW_BYTES]) -> Self {
        let read = |reader: &mut Reader<'_>| {
            let key = SeriesKey(reader.array()?);
            let shard = ShardId(reader.u16()?);
            Some(Self {
                key,
                shard,
                ordinal: reader.u32()?,
                first_pair: reader.u32()?,
                pair_count: reader.u32()?,
            })
        };
        read(&mut Reader::new(&bytes)).expect("the fields fill the bytes")
    }
}

#[derive(Debug, Default)]
pub(super) struct Page {
    rows: Vec<Row>,
    /// The pairs of each row, in the order of its labels.
    pairs: Vec<PairId>,
}

impl Page {
    pub(super) fn is_full(&self) -> bool {
        self.rows.len() == PAGE_ROWS
    }

    /// Removes the pairs of freed rows, if they are many.
    fn close_gaps(&mut self) {
        let used: usize = self.rows.iter().map(|row| row.pair_count as usize).sum();
        if self.pairs.len() <= used + used / 4 {
            return;
        }

        let old = std::mem::replace(&mut self.pairs, Vec::with_capacity(used));
        for row in &mut self.rows {
            let own = row.pairs(&old);
            row.first_pair = to_u32(self.pairs.len());
            self.pairs.extend_from_slice(own);
        }
    }

    /// Appends the form in checkpoints: both arrays, each after its length.
    pub(super) fn save(&self, out: &mut Vec<u8>) {
        put_varint(out, self.rows.len() as u64);
        for row in &self.rows {
            out.extend_from_slice(&row.key.0);
            out.extend_from_slice(&row.shard.0.to_le_bytes());
            out.extend_from_slice(
                [row.ordinal, row.first_pair, row.pair_count].map(u32::to_le_bytes).as_flattened(),
            );
        }
        put_varint(out, self.pairs.len() as u64);
        out.extend(self.pairs.iter().flat_map(|pair| pair.to_le_bytes()));
    }

    pub(super) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { rows: reader.array_of(Row::from_bytes)?, pairs: reader.array_of(u32::from_le_bytes)? })
    }
}

#[derive(Debug, Default)]
pub(super) struct Rows {
    /// All but the last are full.
    pages: Vec<Page>,
    /// The slots that may be used again.
    free: RoaringBitmap,
}

impl Rows {
    /// The number of slots, used or not.
    pub(super) fn slots(&self) -> u32 {
        to_u32(self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE_ROWS + last.rows.len()))
    }

    pub(super) fn get(&self, slot: Slot) -> &Row {
        &self.pages[slot as usize / PAGE_ROWS].rows[slot as usize % PAGE_ROWS]
    }

    pub(super) fn pairs(&self, slot: Slot) -> &[PairId] {
        self.get(slot).pairs(&self.pages[slot as usize / PAGE_ROWS].pairs)
    }

    /// Loads some rows and their pairs into the CPU's cache. In this loop the cache misses overlap.
    pub(super) fn prefetch(&self, slots: &[Slot]) {
        let pairs = slots.iter().filter_map(|slot| self.pairs(*slot).last());
        std::hint::black_box(pairs.fold(0, |all, pair| all ^ pair));
    }

    /// Stores a row in the lowest free slot, so that series which arrive together stay close.
    pub(super) fn insert(&mut self, row: Row, pairs: &[PairId]) -> Slot {
        let slot = self.free.min().unwrap_or_else(|| self.slots());
        self.free.remove(slot);
        if slot as usize / PAGE_ROWS == self.pages.len() {
            self.pages.push(Page::default());
        }

        let page = &mut self.pages[slot as usize / PAGE_ROWS];
        let row = Row { first_pair: to_u32(page.pairs.len()), pair_count: to_u32(pairs.len()), ..row };
        page.pairs.extend_from_slice(pairs);
        match page.rows.get_mut(slot as usize % PAGE_ROWS) {
            Some(old) => *old = row,
            None => page.rows.push(row),
        }
        if slot as usize % PAGE_ROWS == PAGE_ROWS - 1 {
            page.pairs.shrink_to_fit();
        }
        slot
    }

    /// Lets these slots be used again.
    pub(super) fn free(&mut self, slots: &RoaringBitmap) {
        let mut left = slots.iter().map(|slot| slot as usize).peekable();
        while let Some(number) = left.peek().map(|slot| slot / PAGE_ROWS) {
            let page = &mut self.pages[number];
            while let Some(slot) = left.next_if(|slot| slot / PAGE_ROWS == number) {
                page.rows[slot % PAGE_ROWS].pair_count = 0;
            }
            page.close_gaps();
        }

        self.free |= slots;
        while let Some(first) = self.pages.len().checked_sub(1).map(|last| to_u32(last * PAGE_ROWS))
            && self.free.contains_range(first..self.slots())
        {
            self.pages.pop();
            self.free.remove_range(first..);
        }
    }

    pub(super) fn page(&self, number: usize) -> Option<&Page> {
        self.pages.get(number)
    }

    /// Installs a page of a checkpoint, in any order.
    pub(super) fn put_page(&mut self, number: usize, page: Page) {
        self.pages.resize_with(self.pages.len().max(number + 1), Page::default);
        self.pages[number] = page;
    }
}

fn to_u32(count: usize) -> u32 {
    u32::try_from(count).expect("fewer than 2^32 rows or pairs fit in memory")
}
