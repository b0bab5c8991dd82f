package labrys.junit;

import static java.util.stream.Collectors.joining;

import java.math.BigDecimal;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** A value of the control protocol. The JDK has no JSON, and a library could clash with those of the user's tests. */
record Json(Object value) {
    /** Returns a field of an object. Its value is null if it is missing. */
    Json get(String field) {
        return new Json(value == null ? null : ((Map<?, ?>) value).get(field));
    }

    boolean isNull() { return value == null; }

    boolean isTrue() { return Boolean.TRUE.equals(value); }

    String text() { return (String) value; }

    long number() { return ((BigDecimal) value).longValue(); }

    List<Json> list() { return ((List<?>) value).stream().map(Json::new).toList(); }

    List<String> texts() { return list().stream().map(Json::text).toList(); }

    Map<String, String> textsByName() {
        Map<String, String> texts = new TreeMap<>();
        ((Map<?, ?>) value).forEach((name, text) -> texts.put((String) name, (String) text));
        return texts;
    }

    /** Encodes a value. Fields are sorted, because Map.of has another order in each JVM. */
    static String encode(Object value) {
        if (value == null || value instanceof Boolean || value instanceof Number) return String.valueOf(value);
        if (value instanceof Duration duration) return encode(duration.toMillis() + "ms");
        if (value instanceof Collection<?> elements) return elements.stream().map(Json::encode).collect(joining(",", "[", "]"));
        if (value instanceof Map<?, ?> fields) {
            return fields.entrySet().stream()
                .map(field -> encode(field.getKey().toString()) + ":" + encode(field.getValue()))
                .sorted()
                .collect(joining(",", "{", "}"));
        }
        StringBuilder quoted = new StringBuilder("\"");
        for (char character : value.toString().toCharArray()) {
            boolean isPlain = character >= ' ' && character <= '~' && character != '"' && character != '\\';
            if (isPlain) quoted.append(character);
            else quoted.append("\\u").append(Integer.toHexString(0x10000 + character).substring(1));
        }
        return quoted.append('"').toString();
    }

    /** Parses what Labrys has written, which is well-formed. */
    static Json parse(String text) {
        return new Json(new Parser(text).value());
    }

    private static final class Parser {
        private final String text;
        private int position;

        Parser(String text) { this.text = text; }

        Object value() {
            if (skip("null")) return null;
            if (skip("true")) return true;
            if (skip("false")) return false;
            if (skip("\"")) return string();
            if (skip("[")) {
                List<Object> elements = new ArrayList<>();
                for (; !skip("]"); skip(",")) elements.add(value());
                return elements;
            }
            if (skip("{")) {
                Map<Object, Object> fields = new HashMap<>();
                for (; !skip("}"); skip(",")) {
                    Object name = value();
                    skip(":");
                    fields.put(name, value());
                }
                return fields;
            }
            int start = position;
            while (position < text.length() && "+-.0123456789eE".indexOf(text.charAt(position)) >= 0) position++;
            return new BigDecimal(text.substring(start, position));
        }

        private String string() {
            StringBuilder string = new StringBuilder();
            for (char next = text.charAt(position++); next != '"'; next = text.charAt(position++)) {
                string.append(next == '\\' ? escaped() : next);
            }
            return string.toString();
        }

        private char escaped() {
            char letter = text.charAt(position++);
            if (letter != 'u') return "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(letter));
            position += 4;
            return (char) Integer.parseInt(text, position - 4, position, 16);
        }

        private boolean skip(String token) {
            while (Character.isWhitespace(text.charAt(position))) position++;
            if (!text.startsWith(token, position)) return false;
            position += token.length();
            return true;
        }
    }
}
