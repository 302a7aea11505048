import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { FormError } from "../../ui/form.tsx";
import { Spinner } from "../../ui/layout.tsx";

/** Loads a dialog's value. Render `status`, which is a spinner or the error. */
export function useLoaded<T>(load: () => Promise<T>) {
  const state = useSignal<{ value?: T; error?: unknown }>();
  const reload = () =>
    load().then(
      (value) => void (state.value = { value }),
      (error: unknown) => void (state.value = { error }),
    );
  useEffect(() => void reload(), []);
  const { value, error } = state.value ?? {};
  return { value, reload, status: state.value ? error !== undefined && <FormError error={error} /> : <Spinner /> };
}
