
// Ids and queue names. They may hold any bytes, so the page keeps them percent-encoded, like url_id.
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })
const hex = (n, digits) => n.toString(16).padStart(digits, "0")

// encode percent-encodes text as the server does.
const encode = text => encodeURIComponent(text.toWellFormed()).replace(/[!'()*]/g, c => "%" + hex(c.charCodeAt(0), 2).toUpperCase())

// reencode takes a name from an address, where any part of it may be encoded.
const reencode = part => part.replace(/%([\da-f]{2})|[^%]+|%/gi, (text, byte) =>
  !byte ? encode(text) : byte < "80" ? encode(String.fromCharCode(parseInt(byte, 16))) : text.toUpperCase())

const escapeChar = c => c.codePointAt(0) > 0xffff ? `\\U${hex(c.codePointAt(0), 8)}` : `\\u${hex(c.codePointAt(0), 4)}`

// visible escapes the characters that would hide or reorder a text.
const visible = text => text.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu, escapeChar)

const ESCAPE = /\\(x[\da-f]{2}|u[\da-f]{4}|U[\da-f]{8})/g
const UNSEEN = /^ | $| (?= )|(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]/gu
const CHARACTER = /%[CD].%[89AB].|%E.(?:%[89AB].){2}|%F.(?:%[89AB].){3}|%..|./g

// shown returns the text for an encoded name. Different names get texts that look different: it has
// escapes for what a reader would miss, and for bytes that are not UTF-8.
function shown(encoded) {
  const parts = [""] // texts, alternating with runs of bytes
  for (const piece of encoded.match(CHARACTER) ?? []) {
    try {
      parts[parts.length - 1] += decodeURIComponent(piece)
    } catch {
      parts.push(piece.toLowerCase().replaceAll("%", "\\x"), "")
    }
  }
  return parts.map((part, i) => {
    if (i % 2) return part
    const text = part.replace(ESCAPE, "\\u005c$1").replace(UNSEEN, escapeChar)
    return text === text.normalize() ? text : text.replace(/[^\0-\x7f]/gu, escapeChar)
  }).join("")
}

const withoutEscapes = text => text.split(ESCAPE).map((part, i) => {
  if (i % 2 === 0) return encode(part)
  if (part[0] === "x") return reencode("%" + part.slice(1))
  const point = parseInt(part.slice(1), 16)
  return encode(point > 0x10ffff ? "\\" + part : String.fromCodePoint(point))
}).join("")

// typed is the inverse of shown. A text that shown cannot return, such as bin\x64, means itself.
const typed = text => shown(withoutEscapes(text)) === text ? withoutEscapes(text) : encode(text)

const queueOf = j => j.url_queue ?? encode(j.queue)
