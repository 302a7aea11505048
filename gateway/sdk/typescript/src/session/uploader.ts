// Uploads the files of the offline queue, one at a time and oldest first.
//
// Invariants: an upload's id is stored before the upload begins, so a later run of the app continues it. A temporary
// failure is retried for as long as the message is queued.

import { SkeinError, toSkeinError } from "../error.js";
import { Canceller } from "../platform/cancel.js";
import { inOneTab } from "../platform/page.js";
import { type PendingMessage, awaitsUpload, beginUpload, finishUpload } from "../replica/pending.js";
import { getPending, totalSize } from "../replica/pending.js";
import type { Replica } from "../replica/replica.js";
import { type ServerClock, backoffMs, sleep } from "../timing.js";
import type { TransferProgress, Transfers } from "../transfer.js";

const RECORD_WAIT_MS = 1000;

export interface UploaderListener {
  /** The offline queue, oldest first. */
  list(): PendingMessage[];
  progressed(id: number, progress: TransferProgress): void;
  /** The stored message has changed. */
  changed(): Promise<void>;
  refused(pending: PendingMessage, error: SkeinError): Promise<void>;
}

export class Uploader {
  #current: { id: number; stop: Canceller; hasProgressed: boolean } | undefined;
  #working: Promise<void> | undefined;
  #isConnected = false;

  constructor(
    private readonly replica: Replica,
    private readonly transfers: Transfers,
    private readonly clock: ServerClock,
    private readonly listener: UploaderListener,
  ) {}

  connected(): void {
    this.#isConnected = true;
    // Whatever broke the last connection may have left the upload's request waiting for ever.
    if (this.#current?.hasProgressed === false) this.#current.stop.abort();
    this.queueChanged();
  }

  disconnected(): void {
    this.#isConnected = false;
    if (this.#current) this.#current.hasProgressed = false;
  }

  /** Cancels an upload that is no longer wanted, and starts the next. */
  queueChanged(): void {
    const current = this.#current;
    if (current && !this.listener.list().some((pending) => pending.id === current.id && awaitsUpload(pending))) {
      current.stop.abort();
    }
    if (this.#working || !this.#next()) return;
    // Only the store can fail here, and that ends the session.
    this.#working = this.#work().then(
      () => {
        this.#working = undefined;
        this.queueChanged();
      },
      () => undefined,
    );
  }

  /** Starts a message's upload again, because its files were replaced. */
  restart(id: number): void {
    if (this.#current?.id === id) this.#current.stop.abort();
  }

  /** Resolves once the store is no longer in use. */
  async stop(): Promise<void> {
    this.#isConnected = false;
    this.#current?.stop.abort();
    await this.#working;
  }

  #next(): PendingMessage | undefined {
    return this.#isConnected ? this.listener.list().find(awaitsUpload) : undefined;
  }

  async #work(): Promise<void> {
    const { channel } = this.replica.store;
    for (let pending, failures = 0; (pending = this.#next());) {
      const { id } = pending;
      const { stop } = (this.#current = { id, stop: new Canceller(), hasProgressed: true });
      try {
        await inOneTab(channel && `${channel}/upload`, stop, () => this.#uploadNextFile(id, stop));
        await this.listener.changed();
        // Another tab has sent the message, and its record has not arrived here yet.
        if (this.#next() === pending) await sleep(RECORD_WAIT_MS, stop);
        failures = 0;
      } catch (cause) {
        if (stop.aborted) continue;
        const error = toSkeinError(cause, "disconnected");
        if (isRepeatable(error)) await sleep(Math.max(error.retryAfterMs, backoffMs(++failures, Math.random())), stop);
        else await this.listener.refused(pending, error);
      } finally {
        this.#current = undefined;
      }
    }
  }

  /** Starts from the stored message, because another tab may have uploaded or removed it. */
  async #uploadNextFile(id: number, signal: Canceller): Promise<void> {
    const pending = await this.replica.read((transaction) => getPending(transaction, id));
    const files = pending?.files ?? [];
    const index = files.findIndex(({ media }) => media === undefined);
    const file = files[index];
    if (!pending || pending.error || !file) return;
    // A file that the store cannot read fails only its message.
    const upload = await this.replica.tryWrite((transaction) =>
      beginUpload(transaction, id, index, this.clock.newId()),
    );
    if (!upload) throw new SkeinError("transfer_failed", `the store has lost the file ${file.name}`);

    const [before, total] = [totalSize(files.slice(0, index)), totalSize(files)];
    const onProgress = ({ loaded }: TransferProgress) => {
      if (this.#current) this.#current.hasProgressed = true;
      if (!signal.aborted) this.listener.progressed(id, { loaded: before + loaded, total });
    };
    const options = {
      conversation: pending.message.conversation,
      name: file.name,
      type: file.type,
      keepLocation: file.keepLocation,
      signal,
      onProgress,
    };
    const media = await this.transfers.upload(upload.bytes, options, upload).catch((error: unknown) => {
      if (!file.optional || signal.aborted || isRepeatable(toSkeinError(error, "disconnected"))) throw error;
      return 0n;
    });
    await this.replica.write((transaction) => finishUpload(transaction, id, index, upload.requestId, media));
  }
}

/** The end of a session is no verdict on the file, which the next session uploads. */
function isRepeatable(error: SkeinError): boolean {
  return error.temporary || error.code === "session_over";
}
