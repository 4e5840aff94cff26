// Combines calls into batches, because a request and a commit cost more than several short tasks.
//
// A batch has the items that were added in one turn of the event loop, or while earlier batches were in flight.

import { setImmediate as nextTurn } from "node:timers/promises";

interface Queued<T, R> extends PromiseWithResolvers<R> {
  item: T;
  size: number;
  group: string | undefined;
}

export class Batcher<T, R> {
  readonly #send: (items: T[], group: string | undefined) => Promise<(R | Promise<R>)[]>;
  readonly #queue: Queued<T, R>[] = [];
  readonly #senders = new Set<Promise<void>>();

  /** `send` returns one result for each item. */
  constructor(send: (items: T[], group: string | undefined) => Promise<(R | Promise<R>)[]>) {
    this.#send = send;
  }

  /** Adds an item of `size` bytes. Only items of the same group share a batch. */
  add(item: T, size: number, group?: string): Promise<R> {
    const queued = { ...Promise.withResolvers<R>(), item, size, group };
    this.#queue.push(queued);
    if (this.#senders.size < IN_FLIGHT_MAX) {
      const sender: Promise<void> = this.#drain(() => this.#senders.delete(sender));
      this.#senders.add(sender);
    }
    return queued.promise;
  }

  /** Waits until all items have been sent. */
  async flush(): Promise<void> {
    await Promise.all(this.#senders);
  }

  async #drain(onEnd: () => void): Promise<void> {
    for (;;) {
      await nextTurn();
      if (!this.#queue.length) break;
      const batch = this.#take();
      try {
        const results = await this.#send(
          batch.map(({ item }) => item),
          batch[0]?.group,
        );
        for (const [index, result] of results.entries()) batch[index]?.resolve(result);
        await Promise.allSettled(results);
      } catch (error) {
        for (const { reject } of batch) reject(error);
      }
    }
    onEnd();
  }

  #take(): Queued<T, R>[] {
    const group = this.#queue[0]?.group;
    let bytes = 0;
    const end = this.#queue.findIndex((next, index) => {
      bytes += next.size;
      return index > 0 && (index === ITEMS_MAX || bytes > BYTES_MAX || next.group !== group);
    });
    return this.#queue.splice(0, end < 0 ? Infinity : end);
  }
}

const IN_FLIGHT_MAX = 2;
const ITEMS_MAX = 500;
const BYTES_MAX = 256 * 1024;
