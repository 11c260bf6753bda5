/* Log-structured stores: ordered maps of byte strings in a directory of their own. Include pynori.h, not this file.
 *
 * A store is a number below 2^31 and exists as long as it has a key. A write is visible at once, and durable after
 * PYNORI_SYNC or the next sync; a crash keeps a prefix of the batches. The rules of pynori.h hold, but keys and values are
 * bytes without a zero behind them, and no call may be running when the stores are closed. docs/lsm.md has the rest.
 */
#ifndef PYNORI_STORES_H
#define PYNORI_STORES_H

typedef struct pynori_stores pynori_stores;
typedef struct pynori_changes pynori_changes;   /* a batch */
typedef struct pynori_view pynori_view;         /* a snapshot of all stores */
typedef struct pynori_cursor pynori_cursor;     /* a scan or an export */
typedef struct pynori_ingest pynori_ingest;

enum {
    PYNORI_SYNC = 1,                /* of a write: it is durable on return */
    PYNORI_NO_WAIT = 2,             /* PYNORI_BUSY in place of waiting for the disk; a write is not throttled */
    PYNORI_REVERSE = 4              /* of a scan */
};

typedef struct pynori_stores_options { /* 0: the default */
    size_t size;                    /* sizeof(pynori_stores_options) */
    uint32_t flags;                 /* PYNORI_MUST_EXIST */
    uint32_t reserved;
    const char *allow_filesystem;
    uint64_t memory_bytes;
    uint64_t flush_bytes;
    uint64_t runs_throttle;
    uint64_t runs_stall;
    uint64_t compaction_threads;
    uint64_t compaction_bytes_per_s;
    uint64_t garbage_percent;
} pynori_stores_options;

/* All zero before its first use (PYNORI_ITEM_INIT). After a get or an export its pointers hold until it is filled again
 * or released, after a scan until the next call on the cursor. */
typedef struct pynori_item {
    const void *key;                /* set by scans */
    size_t key_size;
    const void *value;
    size_t value_size;
    uint64_t expires;               /* 0: never */
    void *memory;                   /* the engine's */
    size_t memory_size;
} pynori_item;

#define PYNORI_ITEM_INIT {0, 0, 0, 0, 0, 0, 0}

typedef struct pynori_stores_counters {
    size_t size;                    /* in: sizeof(pynori_stores_counters); out: how much of it is filled */
    uint64_t memory_bytes;
    uint64_t runs;
    uint64_t run_bytes;
    uint64_t journal_bytes;
    uint64_t debt_bytes;            /* of runs that are being merged or are due */
    uint64_t jobs;                  /* flushes and merges in progress */
    uint64_t pressure;              /* 0: writes run freely; 1000: they stall */
} pynori_stores_counters;

/* Used as pynori_table->stores->open(...), or with the macro: PYNORI_STORES->open(...).
 * `view`: NULL for the present. A bound of size 0 is none. A value is absent once `now` or its store's clock has reached
 * its `expires`. */
typedef struct pynori_stores_api {
    int (*open)(const char *path, const pynori_stores_options *options, pynori_stores **stores, pynori_error *error);
    /* Syncs. PYNORI_BUSY, and they stay open, while a view, cursor or ingest is. */
    int (*close)(pynori_stores *stores, pynori_error *error);
    int (*counters)(pynori_stores *stores, pynori_stores_counters *counters, pynori_error *error);

    /* Changes are copied and apply in order, all or none. `write` reports an invalid one. NULL: no memory. */
    pynori_changes *(*changes_begin)(void);
    void (*put)(pynori_changes *changes, uint32_t store, const void *key, size_t key_size, const void *value,
                size_t value_size, uint64_t expires);
    void (*remove)(pynori_changes *changes, uint32_t store, const void *key, size_t key_size);
    void (*remove_range)(pynori_changes *changes, uint32_t store, const void *start, size_t start_size,
                         const void *end, size_t end_size);
    void (*set_clock)(pynori_changes *changes, uint32_t store, uint64_t clock);   /* it must not go back */
    void (*drop)(pynori_changes *changes, uint32_t store);
    void (*changes_clear)(pynori_changes *changes);
    void (*changes_end)(pynori_changes *changes);
    int (*write)(pynori_stores *stores, const pynori_changes *changes, int flags, pynori_error *error);
    int (*sync)(pynori_stores *stores, pynori_error *error);
    int (*flush)(pynori_stores *stores, int compact, pynori_error *error);        /* compact: then merge all runs */

    int (*view_begin)(pynori_stores *stores, pynori_view **view, pynori_error *error);
    void (*view_end)(pynori_view *view);
    /* PYNORI_NOT_FOUND leaves `error` alone, here and at the end of a scan or an export. */
    int (*get)(pynori_stores *stores, pynori_view *view, uint32_t store, const void *key, size_t key_size, uint64_t now,
               int flags, pynori_item *item, pynori_error *error);
    int (*scan_begin)(pynori_stores *stores, pynori_view *view, uint32_t store, const void *start, size_t start_size,
                      const void *end, size_t end_size, uint64_t now, int flags, pynori_cursor **cursor,
                      pynori_error *error);
    int (*scan_next)(pynori_cursor *cursor, int flags, pynori_item *item, pynori_error *error);
    /* The chunks of one store, of about `size` bytes, each as the item's value. */
    int (*export_begin)(pynori_stores *stores, pynori_view *view, uint32_t store, pynori_cursor **cursor,
                        pynori_error *error);
    int (*export_next)(pynori_cursor *cursor, size_t size, pynori_item *item, pynori_error *error);
    void (*cursor_end)(pynori_cursor *cursor);
    void (*item_release)(pynori_item *item);

    /* `ingest_finish` replaces the store with the chunks of an export, atomically and durably. `ingest_end` follows in
     * any case. */
    int (*ingest_begin)(pynori_stores *stores, uint32_t store, pynori_ingest **ingest, pynori_error *error);
    int (*ingest_add)(pynori_ingest *ingest, const void *chunk, size_t size, pynori_error *error);
    int (*ingest_finish)(pynori_ingest *ingest, pynori_error *error);
    void (*ingest_end)(pynori_ingest *ingest);
} pynori_stores_api;

#define PYNORI_STORES (pynori_table->stores)

#endif
