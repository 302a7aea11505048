// Dates, sizes and lists in the current language.

import { computed, signal } from "@preact/signals";
import { language } from "../preferences.ts";
import { hasRightToLeft } from "../text/scripts.ts";
import { t } from "./index.ts";

const DAY_MS = 86_400_000;
const DATE_MS_MAX = 8.64e15;

/** The start of the current day. Texts such as "Today" depend on it, so they change at midnight. */
const todayMs = signal(findMidnight(Date.now()));
setInterval(() => (todayMs.value = findMidnight(Date.now())), 60_000);

// Creating a formatter costs far more than using it, and the timeline formats hundreds of times per page.
const formats = computed(() => {
  // The browser's own variant of the language, such as en-GB, decides the order of dates and the 24-hour clock.
  const locale = (language.value === "en" && navigator.languages.find((tag) => /^en\b/.test(tag))) || language.value;
  return {
    time: new Intl.DateTimeFormat(locale, { timeStyle: "short" }),
    weekday: new Intl.DateTimeFormat(locale, { weekday: "short" }),
    shortDate: new Intl.DateTimeFormat(locale, { dateStyle: "short" }),
    longDate: new Intl.DateTimeFormat(locale, { dateStyle: "long" }),
    dateTime: new Intl.DateTimeFormat(locale, { dateStyle: "medium", timeStyle: "short" }),
    number: new Intl.NumberFormat(locale, { maximumFractionDigits: 1 }),
    list: new Intl.ListFormat(locale),
  };
});

export function formatTime(timeMs: number): string {
  return formats.value.time.format(timeMs);
}

export function formatDate(timeMs: number): string {
  return formats.value.shortDate.format(timeMs);
}

/** The end of a ban can be any 64-bit time, so one beyond the range of `Date` is shown as the last within it. */
export function formatDateTime(timeMs: bigint): string {
  return formats.value.dateTime.format(Math.min(Number(timeMs), DATE_MS_MAX));
}

export function formatDay(timeMs: number): string {
  return [t().today, t().yesterday][countDaysSince(timeMs)] ?? formats.value.longDate.format(timeMs);
}

/** Formats a time as briefly as its age allows: the time of day, the weekday or the date. */
export function formatRecent(timeMs: number): string {
  const days = countDaysSince(timeMs);
  if (days < 1) return formatTime(timeMs);
  if (days === 1) return t().yesterday;
  return (days < 7 ? formats.value.weekday : formats.value.shortDate).format(timeMs);
}

export function isSameDay(aMs: number, bMs: number): boolean {
  return findMidnight(aMs) === findMidnight(bMs);
}

export function formatSize(bytes: number): string {
  const units = ["B", "kB", "MB", "GB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${formats.value.number.format(bytes / 1000 ** power)} ${units[power]}`;
}

export function formatDuration(durationMs: number): string {
  const seconds = Math.floor(durationMs / 1000);
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
}

export function formatList(items: string[]): string {
  return formats.value.list.format(items);
}

/** Wraps a name in Unicode isolates, so that right-to-left text cannot reorder the sentence around it. */
export function isolate(name: string): string {
  return hasRightToLeft(name) ? `\u2068${name}\u2069` : name;
}

function countDaysSince(timeMs: number): number {
  return Math.max(0, Math.round((todayMs.value - findMidnight(timeMs)) / DAY_MS));
}

function findMidnight(timeMs: number): number {
  return new Date(timeMs).setHours(0, 0, 0, 0);
}
