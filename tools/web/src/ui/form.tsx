// Forms and their fields. A form is submitted by script only; the Content-Security-Policy allows no other way.

import { useSignal, type Signal } from "@preact/signals";
import { Search, X } from "lucide-preact";
import type { ComponentChildren, TargetedSubmitEvent } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { describeError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { IconButton } from "./button.tsx";
import { isComposing } from "./keyboard.ts";

interface FormProps {
  onSubmit: (read: (field: string) => string) => Promise<unknown>;
  buttons: (busy: boolean) => ComponentChildren;
  takesFocus?: boolean;
  children: ComponentChildren;
}

/** Runs one submission at a time, and shows its error above the buttons. */
export function Form({ onSubmit, buttons, takesFocus, children }: FormProps) {
  const form = useRef<HTMLFormElement>(null);
  const busy = useSignal(false);
  const error = useSignal<unknown>();
  useLayoutEffect(() => {
    if (takesFocus) form.current?.querySelector("input")?.focus();
  }, []);

  async function submit(event: TargetedSubmitEvent<HTMLFormElement>) {
    event.preventDefault();
    if (busy.value) return;
    const fields = new FormData(event.currentTarget);
    busy.value = true;
    error.value = undefined;
    try {
      await onSubmit((field) => (fields.get(field) as string | null) ?? "");
    } catch (cause) {
      error.value = cause;
    } finally {
      busy.value = false;
    }
  }

  return (
    <form ref={form} class="form" onSubmit={(event) => void submit(event)}>
      {children}
      {error.value !== undefined && <FormError error={error.value} />}
      {buttons(busy.value)}
    </form>
  );
}

export function FormError({ error }: { error: unknown }) {
  return (
    <p class="form-error" role="alert">
      {describeError(error)}
    </p>
  );
}

interface FieldProps {
  label: string;
  name: string;
  defaultValue?: string;
  required?: boolean;
  onInput?: (event: { currentTarget: HTMLInputElement }) => void;
  autocomplete?: "off" | "username" | "current-password" | "new-password";
}

export function Field({ label, autocomplete = "off", ...attributes }: FieldProps) {
  const shared = { class: "input", dir: "auto", autocomplete, ...attributes } as const;
  return (
    <label class="field">
      <span>{label}</span>
      {autocomplete.endsWith("password") ? (
        <input type="password" {...shared} />
      ) : (
        <input autocapitalize="none" spellcheck={false} {...shared} />
      )}
    </label>
  );
}

interface SelectProps {
  label: string;
  name: string;
  /** The text of each value. The first is chosen at the start. An empty value must be changed before submitting. */
  options: Record<string, string>;
}

export function Select({ label, name, options }: SelectProps) {
  return (
    <label class="field">
      <span>{label}</span>
      <select class="input" name={name} required>
        {Object.entries(options).map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

export function SearchField({ label, text, id }: { label: string; text: Signal<string>; id?: string }) {
  const input = useRef<HTMLInputElement>(null);

  function clear() {
    text.value = "";
    input.current?.focus();
  }

  return (
    <div class="search-field">
      <Search size={18} />
      <input
        ref={input}
        id={id}
        type="search"
        dir="auto"
        autocomplete="off"
        aria-label={label}
        placeholder={label}
        value={text.value}
        onKeyDown={moveToResults}
        onInput={(event) => (text.value = event.currentTarget.value)}
      />
      {text.value && <IconButton icon={X} label={t().clearSearch} onClick={clear} />}
    </div>
  );
}

/** Lets ↓ move the focus to the first row of the list that follows a search field. */
function moveToResults(event: KeyboardEvent): void {
  if (event.key !== "ArrowDown" || event.altKey || isComposing(event)) return;
  const list = (event.target as Element).closest(".search-field")?.nextElementSibling;
  const row = list?.querySelector<HTMLElement>(".row:is(a, button)");
  if (row) event.preventDefault();
  row?.focus();
}

interface SegmentsProps<T extends string> {
  label: string;
  options: Record<T, string>;
  choice: Signal<T>;
}

/** A choice of one among a few options. */
export function Segments<T extends string>({ label, options, choice }: SegmentsProps<T>) {
  const name = useId();
  return (
    <div class="segments" role="radiogroup" aria-label={label}>
      {(Object.keys(options) as T[]).map((option) => (
        <label key={option}>
          <input type="radio" name={name} checked={option === choice.value} onChange={() => (choice.value = option)} />
          {options[option]}
        </label>
      ))}
    </div>
  );
}

/** Opens the browser's file chooser. */
export function chooseFiles(options: { accept?: string; multiple?: boolean }, use: (files: File[]) => void): void {
  const input = Object.assign(document.createElement("input"), { type: "file", ...options });
  input.addEventListener("change", () => use([...(input.files ?? [])]));
  input.click();
}
