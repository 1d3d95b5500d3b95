/* A library for LD_PRELOAD that adds DELAY_US microseconds to each sync, as a network disk does. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <unistd.h>

static int delayed(const char *name, int fd) {
  int (*sync_file)(int) = dlsym(RTLD_NEXT, name);
  usleep(DELAY_US);
  return sync_file(fd);
}

int fsync(int fd) { return delayed("fsync", fd); }
int fdatasync(int fd) { return delayed("fdatasync", fd); }
