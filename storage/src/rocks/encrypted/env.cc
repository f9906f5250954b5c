// A RocksDB file system that passes the reads and writes of files with data to the functions of env.rs.

#include <cstdint>
#include <memory>
#include <string>

#include "rocksdb/env.h"
#include "rocksdb/file_system.h"

using namespace ROCKSDB_NAMESPACE;

extern "C" {

struct Encryption;
struct Reader;
struct Writer;

// As in RocksDB's db/c.cc, which frees it.
struct rocksdb_env_t {
  Env* rep;
  bool is_default;
};

bool saturn_has_data(const char* path);
void saturn_encryption_free(Encryption* encryption);

// These functions report an error with saturn_set_error.
Reader* saturn_reader_open(const Encryption* encryption, const char* path, IOStatus* status);
size_t saturn_reader_read(const Reader* reader, uint64_t offset, char* buffer, size_t bytes, IOStatus* status);
uint64_t saturn_reader_size(const Reader* reader, IOStatus* status);
void saturn_reader_prefetch(const Reader* reader, uint64_t offset, size_t bytes);
void saturn_reader_free(Reader* reader);

Writer* saturn_writer_create(const Encryption* encryption, const char* path, IOStatus* status);
void saturn_writer_append(const Writer* writer, const char* data, size_t bytes, IOStatus* status);
void saturn_writer_finish(const Writer* writer, bool is_synced, IOStatus* status);
void saturn_writer_free(Writer* writer);

// The values of ErrorKind in env.rs.
enum ErrorKind : uint8_t { kOther, kNotFound, kNoSpace, kCorrupt };

void saturn_set_error(IOStatus* status, ErrorKind kind, const char* text, size_t bytes) noexcept {
  const Slice message(text, bytes);
  switch (kind) {
    case kNotFound:
      *status = IOStatus::PathNotFound(message);
      return;
    case kNoSpace:
      *status = IOStatus::NoSpace(message);
      status->SetRetryable(true);
      return;
    case kCorrupt:
      *status = IOStatus::Corruption(message);
      return;
    case kOther:
      *status = IOStatus::IOError(message);
      return;
  }
}

}  // extern "C"

namespace {

template <typename T, void (*Free)(T*)>
using Owned = std::unique_ptr<T, decltype([](T* pointer) { Free(pointer); })>;
using OwnedReader = Owned<Reader, saturn_reader_free>;

class RandomFile : public FSRandomAccessFile {
 public:
  explicit RandomFile(Reader* reader) : reader_(reader) {}

  IOStatus Read(uint64_t offset, size_t bytes, const IOOptions&, Slice* result, char* scratch,
                IODebugContext*) const override {
    IOStatus status;
    *result = Slice(scratch, saturn_reader_read(reader_.get(), offset, scratch, bytes, &status));
    return status;
  }

  // Otherwise RocksDB would read ahead by itself, and decrypt blocks that it may not need.
  IOStatus Prefetch(uint64_t offset, size_t bytes, const IOOptions&, IODebugContext*) override {
    saturn_reader_prefetch(reader_.get(), offset, bytes);
    return IOStatus::OK();
  }

  IOStatus GetFileSize(uint64_t* bytes) override {
    IOStatus status;
    *bytes = saturn_reader_size(reader_.get(), &status);
    return status;
  }

 private:
  OwnedReader reader_;
};

class StreamFile : public FSSequentialFile {
 public:
  explicit StreamFile(Reader* reader) : file_(reader) {}

  IOStatus Read(size_t bytes, const IOOptions& options, Slice* result, char* scratch,
                IODebugContext* debug) override {
    IOStatus status = file_.Read(offset_, bytes, options, result, scratch, debug);
    offset_ += result->size();
    return status;
  }

  IOStatus Skip(uint64_t bytes) override {
    offset_ += bytes;
    return IOStatus::OK();
  }

 private:
  RandomFile file_;
  uint64_t offset_ = 0;
};

class NewFile : public FSWritableFile {
 public:
  explicit NewFile(Writer* writer) : writer_(writer) {}

  using FSWritableFile::Append;
  IOStatus Append(const Slice& data, const IOOptions&, IODebugContext*) override {
    IOStatus status;
    saturn_writer_append(writer_.get(), data.data(), data.size(), &status);
    bytes_ += data.size();
    return status;
  }

  IOStatus Flush(const IOOptions&, IODebugContext*) override { return IOStatus::OK(); }
  IOStatus Sync(const IOOptions&, IODebugContext*) override { return Finish(true); }
  IOStatus Close(const IOOptions&, IODebugContext*) override { return Finish(false); }
  bool IsSyncThreadSafe() const override { return true; }
  uint64_t GetFileSize(const IOOptions&, IODebugContext*) override { return bytes_; }

 private:
  IOStatus Finish(bool is_synced) {
    IOStatus status;
    saturn_writer_finish(writer_.get(), is_synced, &status);
    return status;
  }

  Owned<Writer, saturn_writer_free> writer_;
  uint64_t bytes_ = 0;
};

class SaturnFileSystem : public FileSystemWrapper {
 public:
  explicit SaturnFileSystem(Encryption* encryption)
      : FileSystemWrapper(FileSystem::Default()), encryption_(encryption) {}

  const char* Name() const override { return "SaturnFileSystem"; }

  IOStatus NewSequentialFile(const std::string& path, const FileOptions& options,
                             std::unique_ptr<FSSequentialFile>* file, IODebugContext* debug) override {
    if (!saturn_has_data(path.c_str())) return target()->NewSequentialFile(path, options, file, debug);
    return Open<StreamFile>(path, file);
  }

  IOStatus NewRandomAccessFile(const std::string& path, const FileOptions& options,
                               std::unique_ptr<FSRandomAccessFile>* file, IODebugContext* debug) override {
    if (!saturn_has_data(path.c_str())) return target()->NewRandomAccessFile(path, options, file, debug);
    return Open<RandomFile>(path, file);
  }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* file, IODebugContext* debug) override {
    if (!saturn_has_data(path.c_str())) return target()->NewWritableFile(path, options, file, debug);

    IOStatus status;
    Writer* writer = saturn_writer_create(encryption_.get(), path.c_str(), &status);
    if (status.ok()) *file = std::make_unique<NewFile>(writer);
    return status;
  }

  IOStatus GetFileSize(const std::string& path, const IOOptions& options, uint64_t* bytes,
                       IODebugContext* debug) override {
    if (!saturn_has_data(path.c_str())) return target()->GetFileSize(path, options, bytes, debug);

    std::unique_ptr<FSRandomAccessFile> file;
    IOStatus status = Open<RandomFile>(path, &file);
    return status.ok() ? file->GetFileSize(bytes) : status;
  }

  // A file is written only once. RocksDB tries to truncate its last log at startup, and accepts this status.
  IOStatus ReopenWritableFile(const std::string&, const FileOptions&, std::unique_ptr<FSWritableFile>*,
                              IODebugContext*) override {
    return IOStatus::NotSupported("ReopenWritableFile");
  }

  IOStatus ReuseWritableFile(const std::string&, const std::string&, const FileOptions&,
                             std::unique_ptr<FSWritableFile>*, IODebugContext*) override {
    return IOStatus::NotSupported("ReuseWritableFile");
  }

  IOStatus NewRandomRWFile(const std::string&, const FileOptions&, std::unique_ptr<FSRandomRWFile>*,
                           IODebugContext*) override {
    return IOStatus::NotSupported("NewRandomRWFile");
  }

 private:
  template <typename File, typename Interface>
  IOStatus Open(const std::string& path, std::unique_ptr<Interface>* file) {
    IOStatus status;
    Reader* reader = saturn_reader_open(encryption_.get(), path.c_str(), &status);
    if (status.ok()) *file = std::make_unique<File>(reader);
    return status;
  }

  Owned<Encryption, saturn_encryption_free> encryption_;
};

}  // namespace

// Takes ownership of `encryption`.
extern "C" rocksdb_env_t* saturn_env_create(Encryption* encryption) noexcept {
  return new rocksdb_env_t{NewCompositeEnv(std::make_shared<SaturnFileSystem>(encryption)).release(), false};
}
