// Adapts the standard library of a new runtime. `natives` holds the functions of builtins.rs and helpers.rs.
(natives) => {
  const define = (object, members) => {
    for (const name of Object.keys(members)) {
      Object.defineProperty(object, name, { value: members[name], writable: true, configurable: true });
    }
  };
  const guard = (object, wrap, names) => {
    for (const name of names.split(" ")) object[name] = wrap(object[name]);
  };

  for (const name of "Promise queueMicrotask Atomics SharedArrayBuffer WeakRef FinalizationRegistry performance".split(" ")) {
    delete globalThis[name];
  }

  // Built-in functions that loop without checking for an interrupt.
  guard(Array.prototype, natives.guardArray, "copyWithin fill includes indexOf join lastIndexOf reverse shift slice " +
    "sort splice toLocaleString toReversed toSorted toSpliced unshift with keys entries");
  guard(Array.prototype, natives.guardConcat, "concat");
  guard(Object.getPrototypeOf(Uint8Array.prototype), natives.guardScan,
    "copyWithin fill includes indexOf join lastIndexOf reverse set sort toSorted");
  guard(String.prototype, natives.guardScan, "trim trimStart trimEnd isWellFormed");
  guard(String.prototype, natives.guardSearch, "includes indexOf lastIndexOf replace replaceAll split");
  const checkLength = natives.guardArray(() => {});
  const { raw } = String;
  const { drop } = Iterator.prototype;
  define(String, { raw(template, ...values) { checkLength.call(template.raw); return raw(template, ...values); } });
  define(Iterator.prototype, { drop(count) { checkLength.call({ length: count }); return drop.call(this, count); } });
  // A guard cannot see nested arrays, so these use `forEach`, which can be interrupted.
  const { forEach, map } = Array.prototype;
  const flatten = (array, depth, result) => {
    forEach.call(array, (item) => depth >= 1 && Array.isArray(item) ? flatten(item, depth - 1, result) : result.push(item));
    return result;
  };
  define(Array.prototype, {
    flat(depth = 1) { return flatten(this, depth, []); },
    flatMap(callback, self) { return flatten(map.call(this, callback, self), 1, []); },
  });

  // Exact numbers.
  const { rawJSON, stringify } = JSON;
  class ExactNumber extends Number {
    #digits;
    constructor(digits) { super(digits); this.#digits = digits; }
    get rawJSON() { return this.#digits; }
    toString() { return this.#digits; }
    toJSON() { return rawJSON(this.#digits); }
  }
  // Converting a BigInt takes quadratic time.
  const exactNumber = (digits) => /^-?\d{1,300}$/.test(digits) ? BigInt(digits) : new ExactNumber(digits);
  define(BigInt.prototype, { toJSON() { return rawJSON(this.toString()); } });
  // Calls of the replacer let QuickJS interrupt `stringify`.
  const unchanged = (_, value) => value;
  define(JSON, {
    parse: natives.exactParse(JSON.parse),
    stringify(value, replacer, space) {
      if (Array.isArray(replacer)) checkLength.call(replacer);
      return stringify(value, replacer ?? unchanged, space);
    },
  });

  // The local time zone is UTC, so that all proxies compute the same results.
  const SystemDate = Date;
  const { parse: systemParse, UTC, now, prototype: dates } = SystemDate;
  for (const field of "FullYear Month Date Day Hours Minutes Seconds Milliseconds".split(" ")) {
    dates["get" + field] = dates["getUTC" + field];
    if (field !== "Day") dates["set" + field] = dates["setUTC" + field];
  }
  delete dates.getYear;
  delete dates.setYear;
  const printer = (format) => function () {
    return Number.isNaN(this.getTime()) ? "Invalid Date" : natives.formatTime(this.getTime(), format, "UTC");
  };
  define(dates, {
    getTimezoneOffset() { return this.getTime() * 0 + 0; },
    toString: printer("%a %b %d %Y %T GMT+0000"),
    toDateString: printer("%a %b %d %Y"),
    toTimeString: printer("%T GMT+0000"),
    toLocaleString: printer("%m/%d/%Y, %I:%M:%S %p"),
    toLocaleDateString: printer("%m/%d/%Y"),
    toLocaleTimeString: printer("%I:%M:%S %p"),
  });
  const parse = (value) => {
    const text = String(value).trim();
    const hasZone = /^\d{4}(-\d\d){0,2}$|:\d\d[^+-]*[+-]\d|(Z|UTC?|GMT|[ECMP][SD]T|[WCE]ES?T)\b/i.test(text);
    return systemParse(hasZone ? text : text + (/\dT\d/.test(text) ? "Z" : " Z"));
  };
  const UtcDate = function Date(...parts) {
    if (!new.target) return new SystemDate().toString();
    if (parts.length > 1) parts = [UTC(...parts)];
    else if (typeof parts[0] === "string") parts = [parse(parts[0])];
    return Reflect.construct(SystemDate, parts, new.target);
  };
  UtcDate.prototype = dates;
  define(UtcDate, { parse, UTC, now });
  define(dates, { constructor: UtcDate });

  const ignore = () => {};
  define(globalThis, {
    Date: UtcDate,
    console: { log: ignore, debug: ignore, info: ignore, warn: ignore, error: ignore },
    hash: natives.hash,
    hmac: natives.hmac,
    formatTime: (time, format, zone = "UTC") => natives.formatTime(new UtcDate(time ?? NaN).getTime(), format, zone),
    parseTime: (text, format, zone = "UTC") => new UtcDate(natives.parseTime(text, format, zone)),
    TextEncoder: class TextEncoder {
      encode(text = "") { return natives.encodeUtf8(String(text)); }
    },
    TextDecoder: class TextDecoder {
      constructor(charset = "utf-8") {
        if (!/^utf-?8$/i.test(charset)) throw new RangeError("TextDecoder supports only UTF-8; use the `parse` step for other charsets");
      }
      decode(bytes = "") {
        return natives.decodeUtf8(bytes instanceof ArrayBuffer ? new Uint8Array(bytes) : bytes).replace(/^\ufeff/, "");
      }
    },
  });

  // The second argument of `onEvent` and `onTimer`.
  const UNITS = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5 };
  const timerName = (name) => {
    if (typeof name !== "string" || name.length > 256) throw new TypeError("the name of a timer must be a string of at most 256 characters");
    return name;
  };
  class Key {
    #time;
    #timers = [];
    constructor(name, time, state) {
      this.name = name;
      this.time = this.#time = time;
      this.state = state;
      // Only `state` is stored, so an assignment to another name must fail.
      Object.seal(this);
    }
    setTimer(name, when) {
      const duration = typeof when === "string" && /^(\d+)(ms|s|m|h|d)$/.exec(when);
      const delay = duration ? duration[1] * UNITS[duration[2]] : typeof when === "number" && when >= 0 ? when : NaN;
      const at = when instanceof SystemDate ? when.getTime() : this.#time + delay;
      if (!(Math.abs(at) <= 864e13)) throw new RangeError('a timer needs a duration such as "30m", a delay in milliseconds, or a Date');
      this.#change({ name: timerName(name), at });
    }
    clearTimer(name) { this.#change({ name: timerName(name) }); }
    clear() {
      this.state = undefined;
      this.#timers = [{}];
    }
    #change(change) {
      if (this.#timers.push(change) > 1000) throw new RangeError("one call can change at most 1000 timers");
    }
    static timers(key) { return key.#timers; }
  }

  return { exactNumber, rawJson: rawJSON("0"), newKey: (name, time, state) => new Key(name, time, state), timersOfKey: Key.timers };
}
