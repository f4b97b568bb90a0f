// Preferences that are kept between visits. If the browser denies access to localStorage, they are not saved.

export function loadPreference(key: string): string | null {
  try {
    return localStorage.getItem(`bulkhead.${key}`);
  } catch {
    return null;
  }
}

export function savePreference(key: string, value: string): void {
  try {
    localStorage.setItem(`bulkhead.${key}`, value);
  } catch {
    // The preference then lasts only until the next reload.
  }
}
