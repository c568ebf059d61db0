/* Measures the floor of this machine: a packet passes several processes in a circle, without further processing.
 *
 *   token MINE NEXT COUNT PRIORITY [INTERVAL]
 *
 * MINE, NEXT: IPv4 addresses; the first process sends, all others pass the packet on. 64 bytes over UDP, not encrypted,
 * one packet at a time. PRIORITY: for real-time scheduling. INTERVAL: only for the first process; nanoseconds between
 * the planned times of two packets, or 0 to send each packet when the last one has returned.
 *
 * At the end it writes COUNT int64 to stdout: nanoseconds from the planned time or the first process's sendto until the
 * packet arrived here, in the order of sending; for the first process, until it returned. It runs until it is killed.
 */

#include <arpa/inet.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>

#define PORT 5404

struct packet {
    int64_t seq, sent_at;
    char payload[48];
};

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static int64_t sleep_until(int64_t time) {
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &(struct timespec){time / 1000000000, time % 1000000000}, NULL);
    return time;
}

static struct sockaddr_in address(const char *text) {
    struct sockaddr_in found = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    if (inet_pton(AF_INET, text, &found.sin_addr) != 1) {
        fprintf(stderr, "%s is not an address\n", text);
        exit(2);
    }
    return found;
}

int main(int argc, char **arguments) {
    if (argc < 5) {
        fputs("usage: token MINE NEXT COUNT PRIORITY [INTERVAL]\n", stderr);
        return 2;
    }
    struct sockaddr_in mine = address(arguments[1]), next = address(arguments[2]);
    int64_t count = atoll(arguments[3]);
    int first = argc > 5;
    int64_t interval = first ? atoll(arguments[5]) : 0, start = 0;
    int64_t *took = calloc((size_t)count, sizeof *took);
    int udp = socket(AF_INET, SOCK_DGRAM, 0);
    if (took == NULL || bind(udp, (struct sockaddr *)&mine, sizeof mine) < 0) {
        perror(arguments[1]);
        return 1;
    }
    sched_setscheduler(0, SCHED_RR, &(struct sched_param){atoi(arguments[4])}); /* if permitted */
    struct timeval patience = {0, 100000}; /* the others may not have started yet */
    if (first)
        setsockopt(udp, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);

    struct packet packet = {0};
    for (int64_t seq = 0; seq < count;) {
        if (first) {
            packet.seq = seq;
            if (seq == 0) /* the plan begins when all processes run */
                start = now();
            packet.sent_at = interval ? sleep_until(start + seq * interval) : now();
            sendto(udp, &packet, sizeof packet, 0, (struct sockaddr *)&next, sizeof next);
        }
        if (recv(udp, &packet, sizeof packet, 0) != sizeof packet)
            continue;
        int64_t time = now();
        if (!first)
            sendto(udp, &packet, sizeof packet, 0, (struct sockaddr *)&next, sizeof next);
        if (packet.seq == seq) /* a packet may have been sent twice */
            took[seq++] = time - packet.sent_at;
    }
    fwrite(took, sizeof *took, (size_t)count, stdout);
    fflush(stdout);
    for (;;) /* the last packet may pass this process again */
        if (recv(udp, &packet, sizeof packet, 0) == sizeof packet && !first)
            sendto(udp, &packet, sizeof packet, 0, (struct sockaddr *)&next, sizeof next);
}
