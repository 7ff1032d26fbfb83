"""The bench: a node, bare recvmmsg/sendmmsg programs and the reference peer, side by side under the
same load.

docs/internals/performance*.md name the program behind each published figure. These commands measure
more; run the modules with `python -m`:

    bench.rooms             clients that start and fetch events on a busy node
    bench.access_lists      reloads and commands with full access lists
    bench.crowd             a page in a room of real clients behind NATs
    bench.join files        the memory that an attachment takes
    bench.files             file transfers, beside magic-wormhole
    bench.aging python      the start and the memory of a client that has read many events
    bench.nodejs            the peak memory of Node.js with a day's backlog
    bench.service           the history service without our clients, beside JetStream
    bench.calls             calls, beside Socket.IO and NATS
    bench.values distant    changes of a value by a member on a slow line
    bench.growth            piped lines, listeners, streams and uploads, beside another checkout
    bench.delivery          messages and publishes on a lossy link
    bench.pages             streams, messages and Yjs between pages, beside PeerJS and y-webrtc
    bench.feeds             feeds, and rooms without presence
    tests.browser.timing    the start of a page
    tests.sim.convergence   repairs in a silent room

    make lab ARGS="--networks python,nodejs"   a start without UDP, without IPv4 or with a small MTU
    srpnode sim store                          how peers catch up after hours offline
"""
