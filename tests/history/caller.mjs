/** caller.py for Node.js: caller.mjs LIBRARY */

import { writeSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const { ClosedError, NotAcceptedError, StalledError, UnknownOutcomeError, join } = await import(
  process.argv[2]
);

const MEMBERS = 5;
const AT_ONCE = [1, 2, 3, 4];
const PAUSE_MAX_MS = 2000;
const STAGGER_MS = [0, 0, 20];
const TIMEOUTS_MS = [700, 30_000, 30_000];
const READS = ["get", "keep"];
const KINDS = [...READS, "set", ...Array(7).fill("update")];
const REFUSALS = [ClosedError, NotAcceptedError, StalledError];

// A version is reported before it is sent, also if the process is killed.
const print = (message) => writeSync(1, `${JSON.stringify(message)}\n`);
const say = (event, ...facts) => print({ event, client: "", facts: ["one", ...facts] });
const choose = (list) => list[Math.floor(Math.random() * list.length)];
const nowS = () => Number(process.hrtime.bigint()) / 1e9; // the clock of time.monotonic()

class Caller {
  isCalling = true;
  calls = 0;

  async start({ run, peers, state, skew_s: skewS }) {
    const realNow = Date.now;
    Date.now = () => realNow() + 1000 * skewS;
    const enter = (at) =>
      join(peers[at % peers.length], "chat", "one", { public: true, state: `${state}-${at}` });
    this.rooms = await Promise.all([...Array(MEMBERS).keys()].map(enter));
    this.rooms[0].onValue("door", (value) => say("seen", value && value.data));
    this.calling = Promise.all([
      ...this.rooms.map((room, at) =>
        this.keepCalling(room, `${run} ${at}`, at < MEMBERS - 1 ? KINDS : READS),
      ),
      this.keepWorking(run, ...this.rooms.slice(0, 3)),
    ]);
  }

  async keepCalling(room, member, kinds) {
    while (this.isCalling) {
      const calls = [];
      for (let left = choose(AT_ONCE); left > 0; left--) {
        calls.push(this.call(room, member, choose(kinds)));
        const staggerMs = choose(STAGGER_MS);
        if (staggerMs) await sleep(staggerMs);
      }
      await Promise.all(calls);
      await sleep(Math.random() * PAUSE_MAX_MS);
    }
  }

  async keepWorking(run, producer, ...workers) {
    while (this.isCalling) {
      await this.changeJobs(producer, `${run} ${this.calls++}`);
      await Promise.all(workers.map((room) => this.changeJobs(room)));
      await sleep(Math.random() * PAUSE_MAX_MS);
    }
  }

  async changeJobs(room, added) {
    const taken = [];
    const update = (jobs) => {
      jobs ??= [];
      taken.push(jobs.length && !added ? jobs.shift() : null);
      return added ? [...jobs, added] : jobs;
    };

    try {
      await room.updateValue("jobs", update);
      say("worked", taken);
    } catch (error) {
      const isExpected = [UnknownOutcomeError, ...REFUSALS].some((Kind) => error instanceof Kind);
      if (!isExpected) say("problem", error.stack);
    }
  }

  async call(room, member, kind) {
    const name = `${member} ${this.calls++}`;
    const options = { timeoutMs: choose(TIMEOUTS_MS) };
    let attempts = 0;
    const update = (old) => {
      if (kind === "keep" && old) return old;
      const made = `${name} ${attempts++}`;
      say("made", name, made, old);
      return made;
    };

    say("started", name, member, kind, options.timeoutMs / 1000, nowS());
    try {
      let value;
      if (kind === "get") value = await room.getValue("door", options);
      else if (kind === "set") value = await room.setValue("door", name, options);
      else value = await room.updateValue("door", update, options);
      say("confirmed", name, nowS(), value && value.data);
    } catch (error) {
      if (error instanceof UnknownOutcomeError) say("unknown", name, nowS());
      else if (REFUSALS.some((Kind) => error instanceof Kind)) say("refused", name, nowS());
      else say("problem", error.stack);
    }
  }

  async finish() {
    this.isCalling = false;
    await this.calling;
  }

  describe() {
    return this.rooms.map((room) => room.status);
  }

  async close({ timeout_s: timeoutS }) {
    this.isCalling = false;
    await Promise.all(this.rooms.map((room) => room.close({ timeoutMs: 1000 * timeoutS })));
    await this.calling;
  }
}

const caller = new Caller();
for await (const line of createInterface({ input: process.stdin })) {
  const { id, op, ...request } = JSON.parse(line);
  print({ id, result: (await caller[op](request)) ?? null });
}
process.exit(0);
