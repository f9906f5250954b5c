//! A shard's index in a checkpoint: its tenants with their bitmaps, and its entries as a flat array.

use saturn_model::TenantId;
use saturn_model::varint::put_varint;

use super::{Entry, Index};
use crate::auxiliary::put_string;
use crate::head::postings::Posting;
use crate::wire::{Reader, put_bitmap};

impl Index {
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        put_bitmap(out, &self.ordinals);
        put_varint(out, self.tenants.len() as u64);
        for own in &self.tenants {
            put_string(out, own.tenant.as_str());
            put_bitmap(out, &own.all);
            put_varint(out, own.by_metric.len() as u64);
            for (metric, series) in &own.by_metric {
                put_varint(out, (*metric).into());
                series.save(out);
            }
        }

        put_varint(out, self.entries.len() as u64);
        for Entry { ordinal, tenant, slot } in &self.entries {
            out.extend_from_slice([*ordinal, *tenant, *slot].map(u32::to_le_bytes).as_flattened());
        }
    }

    /// Reads the output of [`Index::save`] into an empty index, and claims its series in their tables.
    pub(crate) fn load(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        self.ordinals = reader.bitmap()?;
        for _ in 0..reader.count()? {
            let position = self.tenant_position(&TenantId::new(reader.string()?).ok()?);
            let own = &mut self.tenants[position as usize];
            own.all = reader.bitmap()?;
            let metrics = (0..reader.count()?).map(|_| Some((reader.number()?, Posting::load(reader)?)));
            own.by_metric = metrics.collect::<Option<_>>()?;
        }

        self.entries = reader.array_of(|bytes: [u8; 12]| {
            let [ordinal, tenant, slot] = [0, 1, 2].map(|at| u32::from_le_bytes(bytes.as_chunks().0[at]));
            Entry { ordinal, tenant, slot }
        })?;
        let mut slots = vec![Vec::new(); self.tenants.len()];
        for entry in &self.entries {
            slots.get_mut(entry.tenant as usize)?.push(entry.slot);
        }
        self.tenants.iter().zip(slots).for_each(|(own, slots)| own.table.claim(self.shard, slots));
        Some(())
    }
}
