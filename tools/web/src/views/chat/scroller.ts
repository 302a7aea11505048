// Keeps the reading position while rows are added, removed and resized.
//
// The scroller either follows the bottom, or keeps one visible row at the same distance from the top of the viewport.
// Only the user's own scrolling and `scrollTo` change that position.

/** A row by its `seq_id`, or the end of the timeline. */
export type ScrollTarget = bigint | "bottom";

/** A visible row, and its distance from the top of the viewport. */
interface Anchor {
  row: HTMLElement;
  offset: number;
}

/** Within this distance of the end, the timeline follows new messages. */
const BOTTOM_SLACK_PX = 8;
/** The next page loads this many viewport heights before the user reaches an end. */
const PRELOAD_SCREENS = 2;

export class Scroller {
  element: HTMLElement | null = null;
  /** Undefined while the scroller follows the bottom. */
  private anchor?: Anchor;
  private target?: ScrollTarget;
  private knownScrollTop = 0;
  /** Rows have fractional heights, but a browser may scroll only by whole pixels. The content moves by the rest. */
  private shiftPx = 0;

  get atBottom(): boolean {
    return this.anchor === undefined;
  }

  followBottom(): void {
    this.anchor = undefined;
  }

  scrollTo(target: ScrollTarget): void {
    this.scrollAfterRender(target);
    this.restorePosition();
    // The position may be unchanged, and then the browser sends no event.
    this.element?.dispatchEvent(new Event("scroll"));
  }

  scrollAfterRender(target: ScrollTarget): void {
    this.target = target;
  }

  /** Takes note of the user's scrolling. Call this on scroll events, and before rows change. */
  recordPosition(mayFollow: boolean): void {
    const { element } = this;
    if (!element?.clientHeight) return;
    const moved = element.scrollTop !== this.knownScrollTop;
    this.knownScrollTop = element.scrollTop;
    const follows = mayFollow && (moved ? measureBelow(element) <= BOTTOM_SLACK_PX : this.atBottom);
    if (follows) this.anchor = undefined;
    else if (moved || this.atBottom) this.anchorAt(this.findRowAt(element.scrollTop));
  }

  /** Scrolls back to the recorded position, or to a requested target. Call this after the layout has changed. */
  restorePosition(): void {
    const { element } = this;
    if (!element?.clientHeight) return;
    if (this.target !== undefined) this.anchorAtTarget(this.target, element);
    if (this.anchor && !this.anchor.row.isConnected) this.anchorAt(this.findRowAt(element.scrollTop));
    if (this.anchor) this.restoreAnchor(this.anchor, element);
    else element.scrollTop = element.scrollHeight;
    this.knownScrollTop = element.scrollTop;
  }

  /** Tells whether the viewport is close to each end, and which row is the last visible one. */
  measure(): { nearTop: boolean; nearBottom: boolean; touchesBottom: boolean; lastVisibleSeq: bigint } | undefined {
    const { element } = this;
    if (!element?.clientHeight) return undefined;
    const margin = PRELOAD_SCREENS * element.clientHeight;
    return {
      nearTop: element.scrollTop < margin,
      nearBottom: measureBelow(element) < margin,
      touchesBottom: measureBelow(element) <= BOTTOM_SLACK_PX,
      lastVisibleSeq: BigInt(this.findLastVisibleRow()?.dataset.seq ?? 0),
    };
  }

  listRows(): HTMLElement[] {
    return [...(this.element?.querySelectorAll<HTMLElement>("[data-seq]") ?? [])];
  }

  findLastVisibleRow(): HTMLElement | undefined {
    return this.element ? this.findRowAt(this.element.scrollTop + this.element.clientHeight) : undefined;
  }

  /** Returns the row at this distance from the top of the content, or the last row. */
  private findRowAt(top: number): HTMLElement | undefined {
    const rows = this.listRows();
    return rows.find((row) => row.offsetTop + row.offsetHeight > top) ?? rows.at(-1);
  }

  private restoreAnchor({ row, offset }: Anchor, element: HTMLElement): void {
    const measureDrift = () => measureOffset(row, element) - this.shiftPx - offset;
    // Assigning an unchanged position would still interrupt the browser's smooth scrolling.
    if (Math.abs(measureDrift()) >= 1) element.scrollTop += Math.round(measureDrift());
    // More than a pixel remains only at an end of the content, where the row cannot keep its position.
    const remainder = measureDrift();
    this.shiftPx = Math.abs(remainder) < 1 ? -remainder : 0;
    (element.firstElementChild as HTMLElement).style.top = `${this.shiftPx}px`;
  }

  private anchorAt(row: HTMLElement | undefined): void {
    this.anchor = row && { row, offset: measureOffset(row, this.element!) };
  }

  private anchorAtTarget(target: ScrollTarget, element: HTMLElement): void {
    this.target = undefined;
    const row = target === "bottom" ? undefined : this.listRows().find((row) => BigInt(row.dataset.seq!) >= target);
    if (!row) return void (this.anchor = undefined);
    element.scrollTop = row.offsetTop - element.clientHeight / 3;
    this.anchorAt(row);
  }
}

/** Returns the exact distance of a row from the top of the viewport. `offsetTop` is rounded to whole pixels. */
function measureOffset(row: HTMLElement, element: HTMLElement): number {
  return row.getBoundingClientRect().top - element.getBoundingClientRect().top;
}

function measureBelow(element: HTMLElement): number {
  return element.scrollHeight - element.scrollTop - element.clientHeight;
}
