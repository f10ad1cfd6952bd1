/* `PROGRAM N` follows the memory curve in N.curve, and then creates N.done.
 *
 * Each line of the curve is a step: its nanoseconds, and the bytes to hold. A step is timed from its own start, so the
 * time that the process spends stopped is never made up for.
 */
#include <err.h>
#include <errno.h>
#include <stdio.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define MOST_BYTES (64L << 30)
#define SECOND 1000000000L

static FILE *open_file(const char *number, const char *suffix, const char *mode) {
    char name[64];
    snprintf(name, sizeof name, "%s.%s", number, suffix);
    FILE *file = fopen(name, mode);
    if (!file) err(1, "%s", name);
    return file;
}

int main(int count, char **arguments) {
    if (count != 2) errx(2, "needs the number of a job");
    FILE *curve = open_file(arguments[1], "curve", "r");
    char *memory = mmap(NULL, MOST_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (memory == MAP_FAILED) err(1, "mmap");
    /* Huge pages take less processor time to fill, which lets many sleepers share few processors. */
    madvise(memory, MOST_BYTES, MADV_HUGEPAGE);
    long page = sysconf(_SC_PAGESIZE), held = 0, nanoseconds, wanted;
    while (fscanf(curve, "%ld %ld", &nanoseconds, &wanted) == 2) {
        struct timespec end;
        clock_gettime(CLOCK_MONOTONIC, &end);
        end.tv_sec += (end.tv_nsec + nanoseconds) / SECOND;
        end.tv_nsec = (end.tv_nsec + nanoseconds) % SECOND;
        wanted -= wanted % page;
        for (; held < wanted; held += page) memory[held] = 1;
        if (held > wanted && madvise(memory + wanted, held - wanted, MADV_DONTNEED)) err(1, "madvise");
        held = wanted;
        while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    }
    return fclose(open_file(arguments[1], "done", "w")) != 0;
}
