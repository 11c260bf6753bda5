/* The workloads of stores.py over one engine's C interface. Prints "name value" lines.
 *
 * stores_loops <pynori|rocksdb> <directory> <keys> <stores> <sync: 0|1> <passes> <reads> <random bytes> <memory>
 * It begins when its input ends.
 */
#define PYNORI_IMPLEMENTATION
#include <pynori.h>

#include <dirent.h>
#include <rocksdb/c.h>
#include <sys/resource.h>
#include <sys/stat.h>

enum { KEY = 16, VALUE = 100, BATCH = 64, SCAN = 20, SCAN_SHARE = 5 };

static uint64_t keys, store_count, memory_bytes, state = 88172645463325252;
static int random_bytes, is_ours;
static volatile uint64_t sink;

static uint64_t next_random(void) {
    state ^= state << 13;
    state ^= state >> 7;
    return state ^= state << 17;
}

static double seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void require(int good, const char *what) {
    if (!good) fprintf(stderr, "%s\n", what), exit(1);
}

/* Keys have even numbers, so an absent key lies between two present ones. */
static void make_key(char *key, uint64_t number) {
    for (int i = KEY - 1; i >= 0; i--, number /= 10) key[i] = '0' + number % 10;
}

/* Random bytes, repeated to fill the value. */
static void make_value(char *value) {
    uint64_t words[VALUE / 8 + 1];
    for (int i = 0; i * 8 < random_bytes; i++) words[i] = next_random();
    for (int i = 0; i < VALUE; i += random_bytes)
        memcpy(value + i, words, VALUE - i < random_bytes ? VALUE - i : random_bytes);
}

/* ---- the engines */

static pynori_stores *stores;
static pynori_changes *changes;
static pynori_item item;
static pynori_error error;
static rocksdb_t *rocks;
static rocksdb_writebatch_t *rocks_batch;
static rocksdb_writeoptions_t *rocks_write;
static rocksdb_readoptions_t *rocks_read;
static char *rocks_error;

/* Both get the memory as a whole: two memory tables of a fifth each, indexes, filters and the cache. */
static void engine_open(const char *directory, int sync) {
    if (is_ours) {
        pynori_stores_options options = {sizeof options, .memory_bytes = memory_bytes, .flush_bytes = memory_bytes / 5};
        require(!pynori_start(&error) && !PYNORI_STORES->open(directory, &options, &stores, &error), error.message);
        changes = PYNORI_STORES->changes_begin();
        return;
    }
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_block_based_table_options_t *table = rocksdb_block_based_options_create();
    rocksdb_block_based_options_set_filter_policy(table, rocksdb_filterpolicy_create_bloom_full(12));
    /* Its indexes and filters stay outside the cache, which is faster, and are not counted. */
    rocksdb_block_based_options_set_block_cache(table, rocksdb_cache_create_lru(memory_bytes / 5 * 3));
    rocksdb_options_set_block_based_table_factory(options, table);
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_compression(options, rocksdb_lz4_compression);
    rocksdb_options_set_max_background_jobs(options, 3);
    rocksdb_options_set_write_buffer_size(options, memory_bytes / 5);
    rocksdb_options_set_target_file_size_base(options, memory_bytes / 5);
    rocksdb_options_set_max_bytes_for_level_base(options, memory_bytes / 5 * 4);
    rocksdb_options_set_level_compaction_dynamic_level_bytes(options, 1);
    rocksdb_options_set_recycle_log_file_num(options, 2);
    rocksdb_options_set_wal_recovery_mode(options, rocksdb_skip_any_corrupted_records_recovery); /* allows recycling */
    rocksdb_options_set_manual_wal_flush(options, !sync);
    rocksdb_options_set_bytes_per_sync(options, 1 << 20);
    rocks = rocksdb_open(options, directory, &rocks_error);
    require(!rocks_error, rocks_error);
    rocks_batch = rocksdb_writebatch_create();
    rocks_read = rocksdb_readoptions_create();
    rocks_write = rocksdb_writeoptions_create();
    rocksdb_writeoptions_set_sync(rocks_write, sync);
}

static void engine_put(uint64_t number) {
    char key[KEY], value[VALUE];
    make_key(key, 2 * number);
    make_value(value);
    if (is_ours) PYNORI_STORES->put(changes, number % store_count, key, KEY, value, VALUE, 0);
    else rocksdb_writebatch_put(rocks_batch, key, KEY, value, VALUE);
}

static void engine_write(int sync) {
    if (is_ours) {
        require(!PYNORI_STORES->write(stores, changes, sync ? PYNORI_SYNC : 0, &error), error.message);
        PYNORI_STORES->changes_clear(changes);
    } else {
        rocksdb_write(rocks, rocks_write, rocks_batch, &rocks_error);
        require(!rocks_error, rocks_error);
        rocksdb_writebatch_clear(rocks_batch);
    }
}

static int engine_get(uint64_t number, int absent) {
    char key[KEY];
    size_t size = 0;
    make_key(key, 2 * number + absent);
    if (is_ours) return !PYNORI_STORES->get(stores, NULL, number % store_count, key, KEY, 0, 0, &item, &error);
    rocksdb_pinnableslice_t *slice = rocksdb_get_pinned(rocks, rocks_read, key, KEY, &rocks_error);
    if (slice) sink += *rocksdb_pinnableslice_value(slice, &size), rocksdb_pinnableslice_destroy(slice);
    return slice != NULL;
}

static int engine_scan(uint64_t number) {
    char key[KEY];
    size_t size;
    int count = 0;
    make_key(key, 2 * number);
    if (is_ours) {
        pynori_cursor *cursor;
        require(!PYNORI_STORES->scan_begin(stores, NULL, number % store_count, key, KEY, NULL, 0, 0, 0, &cursor, &error),
                error.message);
        for (; count < SCAN && !PYNORI_STORES->scan_next(cursor, 0, &item, &error); count++)
            sink += *(const char *)item.value;
        PYNORI_STORES->cursor_end(cursor);
        return count;
    }
    rocksdb_iterator_t *iterator = rocksdb_create_iterator(rocks, rocks_read);
    for (rocksdb_iter_seek(iterator, key, KEY); rocksdb_iter_valid(iterator); rocksdb_iter_next(iterator)) {
        sink += *rocksdb_iter_value(iterator, &size);
        if (++count == SCAN) break;
    }
    rocksdb_iter_destroy(iterator);
    return count;
}

static int engine_is_busy(void) {
    static const char *names[] = {"rocksdb.compaction-pending", "rocksdb.num-running-compactions",
                                  "rocksdb.mem-table-flush-pending", "rocksdb.num-running-flushes"};
    pynori_stores_counters counters = {sizeof counters};
    uint64_t value = 0;
    if (is_ours) return !PYNORI_STORES->counters(stores, &counters, NULL) && (counters.jobs || counters.debt_bytes);
    for (int i = 0; i < 4 && !value; i++) rocksdb_property_int(rocks, names[i], &value);
    return value != 0;
}

/* ---- measuring */

static uint64_t written_bytes(void) {
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_oublock * 512;
}

static uint64_t directory_bytes(const char *path) {
    DIR *directory = opendir(path);
    uint64_t total = 0;
    struct stat status;
    for (struct dirent *entry; (entry = readdir(directory));)
        if (!fstatat(dirfd(directory), entry->d_name, &status, 0) && S_ISREG(status.st_mode))
            total += status.st_blocks * 512;
    closedir(directory);
    return total;
}

static void settle(void) {
    for (int quiet = 0; quiet < 3; usleep(10000)) quiet = engine_is_busy() ? 0 : quiet + 1;
}

static int compare_floats(const void *a, const void *b) {
    return (*(const float *)a > *(const float *)b) - (*(const float *)a < *(const float *)b);
}

/* Every key once, in a scattered order. */
static void load(void) {
    if (!is_ours) rocksdb_writeoptions_set_sync(rocks_write, 0);
    for (uint64_t i = 0; i < keys; i++) {
        engine_put(i * 2654435761 % keys);
        if (i % 1024 == 1023 || i == keys - 1) engine_write(0);
    }
    settle();
}

static void overwrite(const char *directory, uint64_t count, int sync) {
    uint64_t batches = count / BATCH, written = written_bytes(), peak = 0;
    float *latencies = malloc(batches * sizeof *latencies);
    double start = seconds(CLOCK_MONOTONIC), cpu = seconds(CLOCK_PROCESS_CPUTIME_ID), live = keys * (KEY + VALUE);
    if (!is_ours) rocksdb_writeoptions_set_sync(rocks_write, sync);
    for (uint64_t batch = 0; batch < batches; batch++) {
        for (int i = 0; i < BATCH; i++) engine_put(next_random() % keys);
        double before = seconds(CLOCK_MONOTONIC);
        engine_write(sync);
        latencies[batch] = seconds(CLOCK_MONOTONIC) - before;
        uint64_t size = batch % (batches / 200 + 1) ? 0 : directory_bytes(directory);
        peak = size > peak ? size : peak;
    }
    printf("writes %f\n", count / (seconds(CLOCK_MONOTONIC) - start));
    settle();
    qsort(latencies, batches, sizeof *latencies, compare_floats);
    printf("write_cpu_us %f\n", (seconds(CLOCK_PROCESS_CPUTIME_ID) - cpu) * 1e6 / count);
    printf("p50_ms %f\np99.9_ms %f\n", latencies[batches / 2] * 1e3, latencies[batches * 999 / 1000] * 1e3);
    printf("longest_ms %f\n", latencies[batches - 1] * 1e3);
    printf("amplification %f\n", (double)(written_bytes() - written) / count / (KEY + VALUE));
    printf("space %f\nspace_peak %f\n", directory_bytes(directory) / live, peak / live);
    free(latencies);
}

/* kind: 0 present keys, 1 absent keys, 2 scans. A quarter as many come first, to fill the cache. */
static void reads(const char *name, int kind, int64_t count) {
    double start = 0, cpu = 0;
    for (int64_t i = -count / 4; i < count; i++) {
        if (i == 0) start = seconds(CLOCK_MONOTONIC), cpu = seconds(CLOCK_PROCESS_CPUTIME_ID);
        uint64_t number = next_random() % keys;
        require(kind == 2 ? engine_scan(number) > 0 : engine_get(number, kind) == !kind, "a read has a wrong result");
    }
    printf("%s %f\n", name, count / (seconds(CLOCK_MONOTONIC) - start));
    printf("%s_cpu_us %f\n", name, (seconds(CLOCK_PROCESS_CPUTIME_ID) - cpu) * 1e6 / count);
}

int main(int count, char **words) {
    struct rusage usage;
    require(count == 10, "see the first lines of stores_loops.c");
    int sync = atoi(words[5]), read_count = atoi(words[7]);
    is_ours = !strcmp(words[1], "pynori");
    keys = atoll(words[3]), store_count = atoll(words[4]), random_bytes = atoi(words[8]);
    memory_bytes = atoll(words[9]);
    getchar();
    engine_open(words[2], sync);
    load();
    overwrite(words[2], keys * atof(words[6]), sync);
    if (read_count) {
        reads("present", 0, read_count);
        reads("absent", 1, read_count);
        reads("scans", 2, read_count / SCAN_SHARE);
    }
    getrusage(RUSAGE_SELF, &usage);
    printf("memory_mb %f\n", usage.ru_maxrss / 1024.0);
    if (is_ours) require(!PYNORI_STORES->close(stores, &error), error.message);
    else rocksdb_close(rocks);
    return 0;
}
