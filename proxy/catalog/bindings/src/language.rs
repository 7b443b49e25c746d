//! The languages, with their keywords and their rules for package names.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Error;

const PACKAGE_BYTES_MAX: usize = 128;

const JAVA_KEYWORDS: &str = "abstract assert boolean break byte case catch char class const continue default do \
    double else enum extends false final finally float for goto if implements import instanceof int interface long \
    native new null package private protected public return short static strictfp super switch synchronized this \
    throw throws transient true try void volatile while";
const GO_KEYWORDS: &str = "break case chan const continue default defer else fallthrough for func go goto if import \
    interface map package range return select struct switch type var";
const PYTHON_KEYWORDS: &str = "False None True and as assert async await break class continue def del elif else \
    except finally for from global if import in is lambda nonlocal not or pass raise return try while with yield";
const RUST_KEYWORDS: &str = "Self abstract as async await become box break const continue crate do dyn else enum \
    extern false final fn for gen if impl in let loop macro match mod move mut override priv pub ref return self \
    static struct super trait true try type typeof unsafe unsized use virtual where while yield";

// A package with one of these names would conflict with a package that the generated code or the language loads.
const GO_PACKAGES: &str = "all bufio builtin bytes cmd cmp context crypto embed encoding errors expvar flag fmt hash \
    html image init internal io iter log main maps math mime net os path plugin reflect regexp runtime slices sort \
    std strconv strings structs sync syscall testing time tool unicode unique unsafe uuid vendor weak work";
const PYTHON_PACKAGES: &str = "abc annotationlib array ast base64 binascii bisect builtins bz2 calendar codecs \
    collections compression contextlib copy copyreg dataclasses datetime dis email encodings enum errno fnmatch \
    functools hashlib http importlib inspect io ipaddress itertools json keyword linecache locale lzma marshal math \
    opcode operator os platform posix quopri random re reprlib select selectors shutil site socket ssl stat string \
    struct sys tempfile time token tokenize types typing urllib uuid warnings weakref zlib";
const RUST_PACKAGES: &str = "alloc base64 core serde serde_json std test ureq uuid";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "CodeLanguage")]
pub enum Language {
    Java,
    Go,
    Python,
    TypeScript,
    Rust,
}

impl Language {
    pub(crate) fn is_keyword(self, word: &str) -> bool {
        let keywords = match self {
            Self::Java => JAVA_KEYWORDS,
            Self::Go => GO_KEYWORDS,
            Self::Python => PYTHON_KEYWORDS,
            // Its keywords are valid as the names of properties.
            Self::TypeScript => "",
            Self::Rust => RUST_KEYWORDS,
        };
        keywords.split_whitespace().any(|keyword| keyword == word)
    }

    /// Appends `_` to a keyword.
    pub(crate) fn identifier(self, word: String) -> String {
        if self.is_keyword(&word) { word + "_" } else { word }
    }

    /// The name becomes a part of paths and of code, so only plain identifiers are accepted.
    pub(crate) fn check_package(self, package: &str) -> Result<(), Error> {
        let is_plain = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_lowercase())
                && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        };
        let taken = match self {
            Self::Java => "java",
            Self::Go => GO_PACKAGES,
            Self::Python => PYTHON_PACKAGES,
            Self::TypeScript => "",
            Self::Rust => RUST_PACKAGES,
        };
        let reason = if package.len() > PACKAGE_BYTES_MAX {
            "the limit is 128 bytes"
        } else if self != Self::Java && package.contains('.') {
            "only a Java package can contain dots"
        } else if !package.split('.').all(is_plain) {
            "begin with a lowercase letter, and use only lowercase letters, digits and `_`"
        } else if package.split('.').any(|part| self.is_keyword(part)) {
            "it is or contains a keyword of the language; choose another name"
        } else if taken.split_whitespace().any(|name| package.split('.').next() == Some(name)) {
            "the language or one of its libraries uses this name; choose another name"
        } else {
            return Ok(());
        };
        Err(Error::Package(reason))
    }
}
