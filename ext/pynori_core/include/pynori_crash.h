/* The handler of storage/crashes.pyx. It is async-signal-safe: static buffers, no lock, no allocation. */
#ifndef PYNORI_CRASH_H
#define PYNORI_CRASH_H

#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "pynori_guard.h"
#include "pynori_system.h"

#define PYN_CRASH_SIGNALS 5
#define PYN_CRASH_REPORT_BYTES_MAX 524288
#define PYN_CRASH_STACK_BYTES 262144
#define PYN_CRASH_NATIVE_FRAMES_MAX 64
#define PYN_CRASH_SECONDS_MAX 10 /* a full pipe or a hung disk must not keep a crashed process alive */

static const int pyn_crash_numbers[PYN_CRASH_SIGNALS] = {SIGSEGV, SIGABRT, SIGBUS, SIGFPE, SIGILL};
static const char *const pyn_crash_names[PYN_CRASH_SIGNALS] = {"SIGSEGV", "SIGABRT", "SIGBUS", "SIGFPE", "SIGILL"};

typedef struct {
    int report;                /* descriptor of a file in memory, to which faulthandler writes */
    const char *crash_path;    /* "": there is no such file, as for the next one */
    const char *log_path;
    const char *json_fields;   /* of a log line, between its time and its message */
    int is_stderr_json;
    int64_t local_offset_seconds;
} pyn_crash_targets;

static pyn_crash_targets pyn_crash_to;
static struct sigaction pyn_crash_original[PYN_CRASH_SIGNALS];
static void (*pyn_crash_dump_python)(int);
static long pyn_crash_thread; /* the one that reports; only it touches the state below */
static int pyn_crash_signal;  /* position in pyn_crash_numbers */
static volatile int pyn_crash_stage;
static char pyn_crash_report[PYN_CRASH_REPORT_BYTES_MAX];
static char pyn_crash_text[4 * PYN_CRASH_REPORT_BYTES_MAX];
static size_t pyn_crash_text_size;

static void pyn_crash_add(const char *text) {
    while (*text != 0 && pyn_crash_text_size < sizeof pyn_crash_text) pyn_crash_text[pyn_crash_text_size++] = *text++;
}

static void pyn_crash_add_number(int64_t number, int width, const char *after) {
    char digits[5] = {0};
    for (int i = width - 1; i >= 0; i--, number /= 10) digits[i] = (char)('0' + number % 10);
    pyn_crash_add(digits);
    pyn_crash_add(after);
}

static void pyn_crash_add_time(int64_t seconds, const char *after) {
    pyn_crash_add_number(seconds / 3600 % 24, 2, ":");
    pyn_crash_add_number(seconds / 60 % 60, 2, ":");
    pyn_crash_add_number(seconds % 60, 2, after);
}

static int pyn_crash_month_days(int year, int month) {
    static const int days[12] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    return days[month] + (month == 1 && year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
}

/* gmtime takes a lock, which the crashed thread may hold. */
static void pyn_crash_add_timestamp(const struct timespec *now) {
    int64_t days = now->tv_sec / 86400;
    int year = 1970, month = 0;
    while (days >= pyn_crash_month_days(year, month)) {
        days -= pyn_crash_month_days(year, month);
        month = (month + 1) % 12;
        year += month == 0;
    }
    pyn_crash_add_number(year, 4, "-");
    pyn_crash_add_number(month + 1, 2, "-");
    pyn_crash_add_number(days + 1, 2, "T");
    pyn_crash_add_time(now->tv_sec, ".");
    pyn_crash_add_number(now->tv_nsec / 1000000, 3, "Z");
}

/* As the inside of a JSON string, or as indented lines. Nothing in it can end a line of the log or command a terminal. */
static void pyn_crash_add_report(int as_json) {
    for (const char *next = pyn_crash_report; *next != 0; next++) {
        char plain[2] = {*next >= ' ' && *next <= '~' ? *next : '?', 0};
        if (as_json && (*next == '"' || *next == '\\')) pyn_crash_add("\\");
        if (*next != '\n') pyn_crash_add(plain);
        else if (next[1] != 0) pyn_crash_add(as_json ? "\\n" : "\n  ");
    }
}

static void pyn_crash_add_message(void) {
    pyn_crash_add("the server has crashed with ");
    pyn_crash_add(pyn_crash_names[pyn_crash_signal]);
}

static void pyn_crash_format_json(const struct timespec *now) {
    pyn_crash_text_size = 0;
    pyn_crash_add("{\"ts\":\"");
    pyn_crash_add_timestamp(now);
    pyn_crash_add("\",");
    pyn_crash_add(pyn_crash_to.json_fields);
    pyn_crash_add(",\"msg\":\"");
    pyn_crash_add_message();
    pyn_crash_add("\",\"stack\":\"");
    pyn_crash_add_report(1);
    pyn_crash_add("\"}\n");
}

static void pyn_crash_format_text(const struct timespec *now, int has_date) {
    pyn_crash_text_size = 0;
    if (has_date) pyn_crash_add_timestamp(now);
    else pyn_crash_add_time(now->tv_sec + pyn_crash_to.local_offset_seconds, "");
    pyn_crash_add(" error crash: ");
    pyn_crash_add_message();
    pyn_crash_add("\n  ");
    pyn_crash_add_report(0);
    pyn_crash_add("\n");
}

static void pyn_crash_write(int descriptor) {
    for (size_t done = 0; done < pyn_crash_text_size;) {
        ssize_t count = write(descriptor, pyn_crash_text + done, pyn_crash_text_size - done);
        if (count <= 0) return;
        done += (size_t)count;
    }
}

/* By its name, since the log is rotated. */
static void pyn_crash_write_file(const char *path, int flags) {
    int descriptor = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0644);
    if (descriptor < 0) return;
    pyn_crash_write(descriptor);
    close(descriptor);
}

static void pyn_crash_publish(void) {
    struct timespec now;
    if (pread(pyn_crash_to.report, pyn_crash_report, sizeof pyn_crash_report - 1, 0) < 0) pyn_crash_report[0] = 0;
    close(pyn_crash_to.report); /* it may be the only descriptor that is left for the files */
    clock_gettime(CLOCK_REALTIME, &now);
    pyn_crash_format_text(&now, 1);
    pyn_crash_write_file(pyn_crash_to.crash_path, O_TRUNC);
    pyn_crash_format_json(&now);
    pyn_crash_write_file(pyn_crash_to.log_path, O_APPEND);
    if (!pyn_crash_to.is_stderr_json) pyn_crash_format_text(&now, 0);
    pyn_crash_write(STDERR_FILENO);
}

static void pyn_crash_dump_native(void) {
    char name[PYN_THREAD_NAME_BYTES] = {0};
    pyn_thread_get_name(name);
    pyn_guard_say("\nNative stack of the crashed thread, ");
    pyn_guard_say(name);
    pyn_guard_say(" (most recent call first):\n");
#ifdef PYN_HAS_BACKTRACE
    static void *frames[PYN_CRASH_NATIVE_FRAMES_MAX];
    backtrace_symbols_fd(frames, backtrace(frames, PYN_CRASH_NATIVE_FRAMES_MAX), pyn_crash_to.report);
#endif
}

/* By the signal of the crash, so that the exit status and a core dump name it. A sanitizer gets it first. */
static void pyn_crash_end(int ignored) {
    int number = pyn_crash_numbers[pyn_crash_signal];
    sigset_t only;
    (void)ignored;
    sigemptyset(&only);
    sigaddset(&only, number);
    pthread_sigmask(SIG_UNBLOCK, &only, NULL);
    sigaction(number, &pyn_crash_original[pyn_crash_signal], NULL);
    raise(number);
    signal(number, SIG_DFL);
    raise(number);
    _exit(128 + number); /* the first process of a container ignores the signals that it sends to itself */
}

static void pyn_crash_begin(int number) {
    sigset_t blocked;
    while (pyn_crash_numbers[pyn_crash_signal] != number) pyn_crash_signal++;
    signal(SIGALRM, pyn_crash_end);
    alarm(PYN_CRASH_SECONDS_MAX);
    sigfillset(&blocked);
    sigdelset(&blocked, SIGALRM);
    for (int i = 0; i < PYN_CRASH_SIGNALS; i++) sigdelset(&blocked, pyn_crash_numbers[i]);
    pthread_sigmask(SIG_SETMASK, &blocked, NULL);
}

/* Each stage may come here again: faulthandler raises the signal when it is done, and a broken stack faults. */
static void pyn_crash_handle(int number) {
    long self = pyn_thread_id(), reporter = 0;
    if (__atomic_compare_exchange_n(&pyn_crash_thread, &reporter, self, 0, __ATOMIC_ACQ_REL, __ATOMIC_ACQUIRE)) {
        pyn_crash_begin(number);
    } else {
        while (reporter != self) pause();
    }
    for (;;) {
        switch (pyn_crash_stage++) {
        case 0: pyn_crash_dump_python(pyn_crash_numbers[pyn_crash_signal]); break;
        case 1: pyn_crash_dump_native(); break;
        case 2: pyn_crash_publish(); break;
        default: pyn_crash_end(0);
        }
    }
}

static void pyn_crash_install(struct sigaction replaced[PYN_CRASH_SIGNALS]) {
    struct sigaction action;
    memset(&action, 0, sizeof action);
    action.sa_handler = pyn_crash_handle;
    action.sa_flags = SA_NODEFER | SA_ONSTACK;
    sigemptyset(&action.sa_mask);
    for (int i = 0; i < PYN_CRASH_SIGNALS; i++) sigaction(pyn_crash_numbers[i], &action, &replaced[i]);
}

/* Before faulthandler is enabled, which then restores this handler while it writes. So no other thread that faults
   meanwhile ends the process. */
static void pyn_crash_prepare(const pyn_crash_targets *targets) {
#ifdef PYN_HAS_BACKTRACE
    void *frame;
    backtrace(&frame, 1); /* its first call loads a library */
#endif
    pyn_crash_to = *targets;
    pyn_guard_output = targets->report;
    pyn_guard_reporter = pyn_crash_handle;
    pyn_crash_install(pyn_crash_original);
}

/* After faulthandler is enabled. */
static void pyn_crash_take_over(void) {
    /* faulthandler's own stack is too small for nested signals, an unwinder, or the handler of encrypted pages. */
    static char memory[PYN_CRASH_STACK_BYTES];
    stack_t stack = {.ss_sp = memory, .ss_size = sizeof memory};
    struct sigaction replaced[PYN_CRASH_SIGNALS];
    sigaltstack(&stack, NULL);
    pyn_crash_install(replaced);
    pyn_crash_dump_python = replaced[0].sa_handler;
}

#endif
