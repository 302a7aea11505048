// A preloaded library that adds up the bytes passed to memcpy and memmove, in the 8-byte file named by COPIED_BYTES_FILE.

#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

// glibc's memmove under another name. Unlike a function found with dlsym, it works before the constructor has run.
void *__memmove_chk(void *to, const void *from, size_t bytes, size_t room);

static uint64_t *copied;

__attribute__((constructor)) static void map_counter(void) {
    const char *path = getenv("COPIED_BYTES_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    void *counter = mmap(NULL, sizeof *copied, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counter == MAP_FAILED) {
        perror("cannot map COPIED_BYTES_FILE");
        _exit(1);
    }
    close(file);
    copied = counter;
}

void *memmove(void *to, const void *from, size_t bytes) {
    if (copied) __atomic_fetch_add(copied, bytes, __ATOMIC_RELAXED);
    return __memmove_chk(to, from, bytes, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }
