//! RocksDB's options for the database, its column families and reads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rocksdb::{
    BlockBasedOptions, Cache, DBCompactionStyle, DBCompressionType, DBRecoveryMode, Options, ReadOptions,
};

use super::{info_log, purge};

pub(super) fn database_options(open_files_max: i32) -> Options {
    let mut db = Options::default();
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    db.set_paranoid_checks(true);
    // Rows are written with a sync each: only an unacknowledged tail can be torn.
    db.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    db.set_track_and_verify_wals_in_manifest(true);
    db.set_recycle_log_file_num(0);
    db.set_max_open_files(open_files_max);
    db.set_max_background_jobs(2);
    db.set_max_total_wal_size(64 << 20);
    db.set_max_manifest_file_size(purge::MANIFEST_BYTES_MAX);
    db.set_info_logger(info_log::logger());
    db.set_keep_log_file_num(1);
    db.set_stats_dump_period_sec(0);
    db.set_stats_persist_period_sec(0);
    db
}

pub(super) fn table_options(cache: &Cache) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(16 << 10);
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_checksum_type(rocksdb::ChecksumType::XXH3);
    table.set_format_version(6);
    table
}

pub(super) fn rows_options(cache: &Cache) -> Options {
    let mut rows = Options::default();
    rows.set_write_buffer_size(8 << 20);
    rows.set_compression_type(DBCompressionType::Zstd);
    rows.set_block_based_table_factory(&table_options(cache));
    // Cached blocks of removed files would only displace useful ones.
    rows.get_options_from_string("uncache_aggressiveness=1000").expect("RocksDB knows its own option")
}

pub(super) fn data_options(cache: &Cache) -> Options {
    let mut data = rows_options(cache);
    data.set_disable_auto_compactions(true);
    // Nothing shrinks the number of files here, so it must not stall the other families.
    data.set_level_zero_slowdown_writes_trigger(i32::MAX);
    data.set_level_zero_stop_writes_trigger(i32::MAX);
    // Files go straight to the last level, where they fit by their keys; only this style has that.
    data.set_compaction_style(DBCompactionStyle::Universal);
    data.get_options_from_string("cf_allow_ingest_behind=true").expect("RocksDB knows its own option")
}

pub(super) fn read_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options
}

/// RocksDB keeps the options of the previous start in a file that nothing reads.
pub(super) fn remove_old_options(path: &Path) {
    let files = std::fs::read_dir(path).into_iter().flatten().flatten().filter_map(|file| {
        let number: u64 = file.file_name().to_str()?.strip_prefix("OPTIONS-")?.parse().ok()?;
        Some((number, file.path()))
    });
    let mut files: BTreeMap<u64, PathBuf> = files.collect();
    files.pop_last();
    // A file that remains only takes space.
    files.values().for_each(|file| _ = std::fs::remove_file(file));
}
