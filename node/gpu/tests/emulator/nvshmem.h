// NVSHMEM's host library, as part of library.cpp. The heaps of all PEs lie in one file in memory, whose path is the unique id.
//
// Puts are as weak as NVSHMEM allows: they arrive only at a quiet or a barrier, and between two fences the last one arrives first.
#pragma once
#include <fcntl.h>

namespace shmem {

struct UniqueId {
    int version;
    char path[124];
};

// The first page of the file.
struct Barrier {
    std::atomic<unsigned> arrivals;
};
constexpr size_t PAGE_BYTES = 4096;

struct Put {
    char *to;
    Text bytes;
};

int pe = -1, pes = 0;
Text path;
Barrier *barrier = nullptr;
size_t heap_bytes = 0, taken_bytes = 0;
// A list for each fence.
std::vector<std::vector<Put>> waiting(1);

char *heap_of(int other) { return (char *)barrier + PAGE_BYTES + other * heap_bytes; }

// The place of an address of this PE's heap in another's. Like the library, it ends the process for anything else.
char *translate(const void *address, size_t bytes, int other) {
    const size_t offset = (const char *)address - heap_of(pe);
    if (other < 0 || other >= pes || offset > taken_bytes || bytes > taken_bytes - offset) {
        std::fprintf(stderr, "emulated NVSHMEM: %zu bytes at %p of PE %d are not in the heap\n", bytes, address, other);
        _exit(255);
    }
    return heap_of(other) + offset;
}

} // namespace shmem

extern "C" {

void nvshmemx_vendor_get_version_info(int *major, int *minor, int *patch) { *major = 3, *minor = 99, *patch = 0; }
int nvshmemx_get_uniqueid(shmem::UniqueId *id) {
    const int file = memfd_create("emulated-nvshmem", MFD_CLOEXEC);
    std::snprintf(id->path, sizeof id->path, "/proc/%d/fd/%d", getpid(), file);
    return file >= 0 ? OK : NO_MEMORY;
}
int nvshmemx_set_attr_uniqueid_args(int pe, int pes, const shmem::UniqueId *id, void *) {
    shmem::pe = pe, shmem::pes = pes, shmem::path = id->path;
    return OK;
}
int nvshmemx_hostlib_init_attr(unsigned, void *) {
    const char *size = std::getenv("NVSHMEM_SYMMETRIC_SIZE");
    if (size == nullptr) return INVALID;
    shmem::heap_bytes = std::strtoull(size, nullptr, 10);
    const size_t bytes = shmem::PAGE_BYTES + shmem::pes * shmem::heap_bytes;
    const int file = open(shmem::path.c_str(), O_RDWR | O_CLOEXEC);
    if (file < 0 || ftruncate(file, (off_t)bytes) != 0) return NOT_FOUND;
    void *at = mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (at == MAP_FAILED) return NO_MEMORY;
    shmem::barrier = (shmem::Barrier *)at;
    note((Address)at, bytes, true);
    return OK;
}
int nvshmem_my_pe() { return shmem::pe; }
int nvshmem_n_pes() { return shmem::pes; }
void *nvshmem_ptr(const void *address, int pe) { return pe >= 0 && pe < shmem::pes ? shmem::translate(address, 0, pe) : nullptr; }

void nvshmem_putmem(void *to, const void *from, size_t bytes, int pe) {
    enter(__func__);
    log_call("put " + std::to_string(bytes));
    shmem::waiting.back().push_back({shmem::translate(to, bytes, pe), Text((const char *)from, bytes)});
}
void nvshmem_getmem(void *to, const void *from, size_t bytes, int pe) {
    enter(__func__);
    log_call("get " + std::to_string(bytes));
    std::memmove(to, shmem::translate(from, bytes, pe), bytes);
}
void nvshmem_fence() {
    log_call("fence");
    shmem::waiting.emplace_back();
}
void nvshmem_quiet() {
    enter(__func__);
    for (const auto &puts : shmem::waiting)
        for (auto put = puts.rbegin(); put != puts.rend(); ++put) std::memcpy(put->to, put->bytes.data(), put->bytes.size());
    shmem::waiting.assign(1, {});
}
void nvshmem_barrier_all() {
    nvshmem_quiet();
    const unsigned all = (shmem::barrier->arrivals++ / shmem::pes + 1) * shmem::pes;
    while (shmem::barrier->arrivals < all) usleep(200);
}
void *nvshmem_malloc(size_t bytes) {
    nvshmem_barrier_all();
    if (shmem::taken_bytes != 0 || bytes > shmem::heap_bytes) return nullptr;
    shmem::taken_bytes = bytes;
    return shmem::heap_of(shmem::pe);
}

} // extern "C"
