//! The symbol tables in a checkpoint. Each block has whole labels: the tenant, the name, the number of values, and for
//! each value in ascending order the ID of its pair and its text.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use saturn_model::TenantId;
use saturn_model::varint::put_varint;

use super::{Dictionary, INSTANCE, Name, Pair, PairId, State, Symbols, hash_of, host_of, pair_bytes};
use crate::auxiliary::put_string;
use crate::error::StorageError;
use crate::wire::{BLOCK_BYTES, PutBlock, Reader};

/// The name of a pair whose ID no loaded label has used yet.
const VACANT: u32 = u32::MAX;

impl Dictionary {
    /// Passes the blocks of all pairs to `put`. No pair may be removed meanwhile.
    pub(crate) fn save(&self, put: PutBlock<'_>) -> Result<(), StorageError> {
        let tenants = self.tenants.lock().clone();
        let mut block = Vec::new();
        for (tenant, symbols) in tenants {
            for name in symbols.names() {
                let values = Vec::from_iter(symbols.batches(&name, "").flatten());
                put_string(&mut block, tenant.as_str());
                put_string(&mut block, &name);
                put_varint(&mut block, values.len() as u64);
                for (value, pair) in values {
                    put_varint(&mut block, pair.into());
                    put_string(&mut block, &value);
                }

                if block.len() >= BLOCK_BYTES {
                    put(&block)?;
                    block.clear();
                }
            }
        }
        put(&block)
    }

    /// Loads a block from [`Dictionary::save`], in any order. Returns `None` if it is invalid.
    pub(crate) fn load(&self, block: &[u8]) -> Option<()> {
        let mut reader = Reader::new(block);
        while !reader.is_empty() {
            let symbols = self.tenant(&TenantId::new(reader.string()?).ok()?);
            let name = reader.string()?;
            let values = (0..reader.count()?).map(|_| {
                let pair = reader.number()?;
                Some((Arc::from(reader.string()?), pair))
            });

            let values = values.collect::<Option<_>>()?;
            symbols.state.write().load_label(name, values)?;
        }
        Some(())
    }

    /// Removes the pairs without [references](Symbols::add_references). Returns `None` if a used pair was not loaded.
    pub(crate) fn finish_loading(&self) -> Option<()> {
        for symbols in self.tenants.lock().values() {
            let mut state = symbols.state.write();
            for id in 0..PairId::try_from(state.pairs.len()).ok()? {
                let pair = &mut state.pairs[id as usize];
                match (pair.name, *pair.references.get_mut()) {
                    (VACANT, 0) => state.free_pairs.push(id),
                    (VACANT, _) => return None,
                    (_, 0) => state.remove(id),
                    _ => {}
                }
            }
        }
        Some(())
    }
}

impl Symbols {
    /// Counts the series that have each of these loaded pairs. Returns `None` if a pair is unknown.
    pub(crate) fn add_references(&self, series: impl Iterator<Item = (PairId, u64)>) -> Option<()> {
        let state = self.state.read();
        for (pair, count) in series {
            state.pairs.get(pair as usize)?.references.fetch_add(count.try_into().ok()?, Ordering::Relaxed);
        }
        Some(())
    }
}

impl State {
    fn load_label(&mut self, name: &str, values: BTreeMap<Arc<str>, PairId>) -> Option<()> {
        let name_id = u32::try_from(self.names.len()).ok()?;
        let text = Arc::<str>::from(name);
        self.by_name.insert(Arc::clone(&text), name_id);
        self.names.push(Name { text, values, version: 0, changes: VecDeque::new(), changes_since: 0 });

        let Self { pairs, names, by_hash, hosts, bytes, .. } = self;
        let values = &names[name_id as usize].values;
        let vacant = || Pair { name: VACANT, references: AtomicU32::new(0), value: Arc::default() };
        pairs.resize_with(pairs.len().max(*values.values().max()? as usize + 1), vacant);
        for (value, id) in values {
            pairs[*id as usize] = Pair { name: name_id, value: Arc::clone(value), ..vacant() };
            *bytes += pair_bytes(value);
            if name == INSTANCE {
                *hosts.entry(host_of(value).into()).or_default() += 1;
            }
        }

        let rehash = |id: &PairId| {
            let Pair { name, value, .. } = &pairs[*id as usize];
            hash_of(&names[*name as usize].text, value)
        };
        by_hash.reserve(values.len(), rehash);
        for (value, id) in values {
            by_hash.insert_unique(hash_of(name, value), *id, rehash);
        }
        Some(())
    }
}
