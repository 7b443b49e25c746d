// The language and the theme. They follow the browser until the user chooses.
import { computed, effect, signal } from "@preact/signals";

/** Reads a value that `save` stored in this browser. */
export function saved(name: string): string | null {
  try {
    return localStorage.getItem(`ferromq.${name}`);
  } catch {
    return null;
  }
}

export function save(name: string, value: string) {
  try {
    localStorage.setItem(`ferromq.${name}`, value);
  } catch {
    // Without storage, the choice lasts until the page is closed.
  }
}

const preferred = saved("language") ?? navigator.languages.find((tag) => /^(en|zh)/.test(tag));
export const language = signal<"en" | "zh">(preferred?.startsWith("zh") ? "zh" : "en");
export const locale = computed(() => (language.value === "zh" ? "zh-CN" : "en"));

export function switchLanguage() {
  language.value = language.value === "en" ? "zh" : "en";
  save("language", language.value);
}

const darkSystem = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = () => (darkSystem.matches ? "dark" : "light");
export const theme = signal(saved("theme") || systemTheme());
darkSystem.addEventListener("change", () => {
  theme.value = saved("theme") || systemTheme();
});

export function switchTheme() {
  const chosen = theme.value === "dark" ? "light" : "dark";
  save("theme", chosen === systemTheme() ? "" : chosen);
  theme.value = chosen;
}

const narrowScreen = matchMedia("(max-width: 640px)");
/** Whether the screen is as narrow as that of a phone. */
export const narrow = signal(narrowScreen.matches);
narrowScreen.addEventListener("change", () => {
  narrow.value = narrowScreen.matches;
});

effect(() => {
  document.documentElement.lang = locale.value;
  document.documentElement.dataset.theme = theme.value;
});
