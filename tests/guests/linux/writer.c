/* Rewrites random blocks of a file forever, past the page cache, and counts the writes that were lost: writer FILE
 *
 * Each block holds the number of the write that filled it. After every write, another block is read back. The file
 * /tmp/writer has the number of writes, and that of the blocks that were not as expected. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SIZE 4096
#define SPACING 65536L /* one block in each unit of a dirty bitmap */
#define BLOCKS 256

static long written[BLOCKS], expected[SIZE / sizeof(long)], found[SIZE / sizeof(long)] __attribute__((aligned(SIZE)));

static void fill(long *block, long number) {
    for (size_t word = 0; word < SIZE / sizeof(long); word++) block[word] = number;
}

int main(int count, char **arguments) {
    int file = open(arguments[1], O_RDWR | O_CREAT | O_DIRECT, 0600), report = creat("/tmp/writer", 0600);
    for (long number = 1, lost = 0;; number++) {
        long block = random() % BLOCKS, checked = number % BLOCKS;
        char line[40];
        fill(expected, written[block]);
        if (written[block]) lost += pread(file, found, SIZE, block * SPACING) != SIZE || memcmp(found, expected, SIZE);
        fill(found, written[block] = number);
        lost += pwrite(file, found, SIZE, block * SPACING) != SIZE;
        fill(expected, written[checked]);
        if (written[checked]) lost += pread(file, found, SIZE, checked * SPACING) != SIZE || memcmp(found, expected, SIZE);
        pwrite(report, line, sprintf(line, "%10ld %10ld\n", number, lost), 0);
        usleep(10000);
    }
}
