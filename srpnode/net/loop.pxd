from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t

from srpnode.core.node cimport Node
from srpnode.core cimport srp
from srpnode.net cimport mailbox, tunnel, udp
from srpnode.net.transport cimport Transport

cdef extern from "<sys/epoll.h>" nogil:
    ctypedef union epoll_data_t:
        uint32_t u32
    struct epoll_event:
        uint32_t events
        epoll_data_t data

cdef enum:
    EVENTS = 64           # of one epoll call
    HANDLING_TIMES = 24   # counters of batches that took less than 1, 2, 4 … us; the last: longer
    REPLACED = 4          # sockets: main, probe, and their IPv6 twins
    PAUSED_MAX = 64       # endpoints

ctypedef struct Replacement:
    int fd[REPLACED]      # prepared, and owned by the loop; -1: that socket stays

cdef class Loop:
    cdef Node node
    cdef object calls               # keeps an injected table of system calls
    cdef mailbox.Mailbox inbox
    cdef udp.Socket sockets[udp.SOCKETS]
    cdef udp.Locals locals
    cdef udp.Receiver receiver
    cdef udp.Sender sender
    cdef srp.Datagram batch[udp.SENT]
    cdef uint8_t *data              # of received datagrams
    cdef uint64_t count[udp.COUNT]
    cdef uint64_t handling_times[HANDLING_TIMES]
    cdef int error                  # errno that ended the loop
    cdef int epoll
    cdef bint has_pwait2            # else it sleeps whole milliseconds
    cdef epoll_event events[EVENTS]
    cdef srp.Now now
    cdef int64_t due_us             # next tick of the core
    cdef uint32_t only_address      # of this machine, 0: there are several
    cdef int notify_fd              # eventfd of the application, -1: none
    cdef bint notified              # since its last command
    cdef Transport *transport       # of byte streams, or NULL
    cdef int64_t transport_due_us
    cdef tunnel.Tunnel *tcp         # NULL while datagrams use UDP
    cdef srp.Endpoint paused[PAUSED_MAX]  # get no UDP datagrams, so that their flows expire
    cdef uint32_t paused_count

    cdef uint32_t busy_turns        # in which the main socket had datagrams, without a break
    cdef bint ipv6_busy             # its IPv6 twin filled the last batch
    cdef bint main_watched          # by the epoll

    cdef uint32_t unanswered        # balance of datagrams that led to no output
    cdef int64_t unanswered_us      # time of the last batch while most are unanswered, else 0

    cdef int64_t check_us           # next look at the load
    cdef int64_t window_us          # begin of the window in which work is compared with rest
    cdef int64_t rested_us          # in this window
    cdef bint overslept             # in this window
    cdef uint32_t kernel_drops      # at the last look at the load
    cdef uint64_t output_drops      # likewise

    cdef void serve(self) noexcept nogil
    cdef void serve_sockets(self) noexcept nogil
    cdef void serve_socket(self, uint32_t index) noexcept nogil
    cdef uint32_t handle_batch(self, uint32_t count) noexcept nogil
    cdef void serve_tunnel(self) noexcept nogil
    cdef int32_t set_tunnel(self, tunnel.Settings *settings) noexcept nogil
    cdef void close_tunnel(self) noexcept nogil
    cdef uint32_t send_output(self, uint32_t received) noexcept nogil
    cdef void serve_commands(self) noexcept nogil
    cdef int32_t execute(self, mailbox.Command *command) noexcept nogil
    cdef void tick_core(self) noexcept nogil
    cdef int64_t next_tick_us(self) noexcept nogil
    cdef void serve_transport(self) noexcept nogil
    cdef void serve_application(self) noexcept nogil
    cdef void check_load(self) noexcept nogil
    cdef bint end_busy_window(self) noexcept nogil
    cdef int wait(self) noexcept nogil
    cdef int sleep(self) noexcept nogil
    cdef int poll_events(self, int64_t timeout_us) noexcept nogil
    cdef void note_main_socket(self, bint had_datagrams) noexcept nogil
    cdef void back_off(self, uint32_t received, uint32_t sent) noexcept nogil
    cdef void count_handling_time(self) noexcept nogil
    cdef void read_clock(self) noexcept nogil
    cdef int32_t add_socket(self, uint32_t index, int fd) noexcept nogil
    cdef int32_t replace_sockets(self, const Replacement *fresh) noexcept nogil
    cdef int32_t replace_socket(self, uint32_t index, int fd) noexcept nogil
    cdef int32_t pause(self, const srp.Endpoint *endpoints, uint32_t count) noexcept nogil
    cdef bint is_paused(self, const srp.Endpoint *to) noexcept nogil
    cdef uint32_t withhold(self, srp.Datagram *items, uint32_t count) noexcept nogil
    cdef int add_ipv6(self, uint32_t twin_of, int fd) except -1
    cdef bint has_room(self) noexcept nogil
    cdef int32_t ask_for_own_address(self, uint32_t index) noexcept nogil
    cdef int32_t set_only_address(self, uint32_t address) noexcept nogil
    cdef int32_t watch(self, uint32_t index, int fd) noexcept nogil
    cdef void open_pool(self) noexcept nogil
