// Runs asynchronous tasks one after another.

export class Serial {
  #previous: Promise<unknown> = Promise.resolve();

  /** Starts `task` once all earlier ones have ended, even if they failed. */
  run<T>(task: () => T | Promise<T>): Promise<T> {
    const result = this.#previous.then(task);
    this.#previous = result.catch(() => undefined);
    return result;
  }
}
