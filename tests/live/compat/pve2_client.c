/* Sends requests to the service `pve2`, in the same way as Proxmox VE's library PVE::IPCC.

   Reads lines `ID BODY`, and prints `ERRNO DATA` for each. BODY and DATA are in hexadecimal digits. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <qb/qbdefs.h>
#include <qb/qbipcc.h>

#define MAX_MESSAGE (1 << 20)

static char line[2 * MAX_MESSAGE + 64], body[MAX_MESSAGE], response[MAX_MESSAGE];

int main(void) {
    qb_ipcc_connection_t *connection = qb_ipcc_connect("pve2", MAX_MESSAGE);
    if (!connection) {
        printf("refused: %s\n", strerror(errno));
        return 1;
    }
    while (fgets(line, sizeof line, stdin)) {
        char *hex;
        struct qb_ipc_request_header header = {.id = strtol(line, &hex, 10)};
        size_t size = 0;
        for (hex++; sscanf(hex, "%2hhx", &body[size]) == 1; hex += 2) {
            size++;
        }
        header.size = sizeof header + size;
        struct iovec parts[] = {{&header, sizeof header}, {body, size}};
        int received = qb_ipcc_sendv_recv(connection, parts, 2, response, sizeof response, -1);
        if (received < 0) {
            printf("failed: %s\n", strerror(-received));
            return 1;
        }
        struct qb_ipc_response_header *answer = (struct qb_ipc_response_header *)response;
        printf("%d ", -answer->error);
        for (int at = sizeof *answer; at < answer->size; at++) {
            printf("%02hhx", response[at]);
        }
        printf("\n");
        fflush(stdout);
    }
    qb_ipcc_disconnect(connection);
    return 0;
}
