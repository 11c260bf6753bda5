// Helper code as index definitions bring it. helpers.txt has calls of it, with the values that .NET gives.
#nullable disable
using System;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Text;
using System.Text.RegularExpressions;
using static Shop.Search.Words;

namespace Shop.Search
{
    public class Unused<T> : List<T> where T : class
    {
        public int Size { get; set; } = 3;
        [Obsolete("never")] public static void Wait() { try { lock (typeof(T)) { } } finally { } }
    }

    public enum Kind { One, Two = 2 }

    public static class Words
    {
        #region tables
        private const string Letters = @"\p{L}", Word = Letters + "+";
        public const int Shortest = 2;
        private static readonly Regex Token = new(Word, RegexOptions.Compiled | RegexOptions.CultureInvariant);
        private static readonly Regex[] Noise = { new Regex("<[^>]*>"), new Regex(@"\s{2,}") };
        private static readonly HashSet<string> Stop = new HashSet<string>(StringComparer.OrdinalIgnoreCase) { "the", "of" };
        public static Dictionary<string, double> Weights { get; } = new() { ["tea"] = 3, ["cup"] = 0.5 };
        public static string Greeting => "hello " + Shortest;
        #endregion

        public static List<string> Tokens(string text, int least = Shortest)
        {
            var found = new List<string>();
            if (string.IsNullOrWhiteSpace(text)) return found;
            foreach (Match match in Token.Matches(text))
            {
                if (match.Length < least || Stop.Contains(match.Value))
                    continue;
                found.Add(match.Value.ToLowerInvariant());
            }
            return found;
        }

        public static Dictionary<string, int> Counts(string text)
        {
            var counts = new Dictionary<string, int>();
            foreach (var word in Tokens(text))
            {
                counts.TryGetValue(word, out var count);
                counts[word] = count + 1;
            }
            return counts;
        }

        public static double Weight(string word) => Weights.TryGetValue(word, out double weight) ? weight / 2 : -1;

        public static string Slug(this string title)
        {
            var slug = new StringBuilder(title.Length);
            bool dash = false;
            foreach (char c in title.Trim())
            {
                if (char.IsLetterOrDigit(c)) { slug.Append(char.ToLowerInvariant(c)); dash = false; }
                else if (!dash) { slug.Append('-'); dash = true; }
            }
            if (dash) slug.Length--;
            return slug.ToString();
        }

        public static string Clean(string html)
        {
            foreach (var each in Noise) html = each.Replace(html, " ");
            return html.Replace("&amp;", "&").Trim();
        }

        public static IEnumerable<string> Prefixes(string word)
        {
            for (int end = 1; ; end++)
            {
                if (end > word.Length) yield break;
                yield return word.Substring(0, end);
            }
        }

        public static string Rot13(string text)
        {
            char[] letters = text.ToCharArray();
            for (int i = 0, n = letters.Length; i < n; ++i)
                if (letters[i] is >= 'a' and <= 'z')
                    letters[i] = (char)((letters[i] - 'a' + 13) % 26 + 'a');
            Array.Reverse(letters);
            return new string(letters);
        }

        public static Dictionary<char, List<string>> ByInitial(IEnumerable<string> words)
        {
            var groups = new Dictionary<char, List<string>>();
            foreach (var word in words)
            {
                if (!groups.ContainsKey(word[0])) groups.Add(word[0], new List<string>());
                groups[word[0]].Add(word);
            }
            foreach (var pair in groups) pair.Value.Sort();
            return groups;
        }

        public static string[] Sorted(params string[] words) => words.OrderBy(word => word).ToArray();

        public static string Report(string at)
        {
            var text = new StringBuilder("at ").Append(at).Append(' ', 2).Append(1.5).Append(true).AppendLine();
            text.AppendFormat("{0:000}", 7).Insert(0, '>').Replace("at", "AT").Remove(1, 1);
            return text + "|" + at + '|' + text.Length;
        }
    }

    public static class Numbers
    {
        public static long Factorial(int n) => n <= 1 ? 1 : n * Factorial(n - 1);
        public static double Half(double x) { return x / 2; }
        public static double Half(double x, double y) { double sum = 0; sum += x; sum += y; return sum / 2; }
        public static double Mean(IEnumerable<double> values) => values.Sum() / values.Count();
        public static int Parse(string text) => int.TryParse(text, out var number) ? number : -1;

        public static int Hash(string text)
        {
            unchecked
            {
                var hash = 17;
                foreach (var c in text) hash = hash * 31 + c;
                return hash;
            }
        }

        public static string Widths(int n)
        {
            var wide = 0L;
            var exact = 0m;
            uint bits = 2166136261;
            for (var i = 0; i < 3; i++) { wide += n; exact = 1; bits = (bits ^ (uint) i) * 16777619u; }
            var order = new List<int> { 3, 10, 2 };
            order.Sort((a, b) => b - a);
            var text = new StringBuilder($"{wide} {exact / 8} {bits} {(byte) n} {(int) wide} {order[0]} {char.IsPunctuation('!')}.");
            return text.ToString(0, text.Length - 1);
        }

        public static int Steps(long n)
        {
            var steps = 0;
            while (true)
            {
                switch (n % 2)
                {
                    case 0:
                        n /= 2;
                        steps++;
                        continue;
                    case 1 when n > 1:
                    case 5:
                        n = 3 * n + 1;
                        break;
                    default:
                        return steps;
                }
                steps += 1;
            }
        }

        public static string Size(decimal? total) => total switch
        {
            null => "none",
            < 10 => "small",
            10 or 20 => "round",
            _ => "large",
        };

        public static int Digits(int n) { int count = 0; do { n /= 10; count++; } while (n != 0); return count; }

        private static void Collect(int n, List<int> into)
        {
            if (n == 0) return;
            into.Insert(0, n % 3);
            Collect(n / 3, into);
        }

        public static List<int> Lists(int n)
        {
            List<int> digits = [7];
            Collect(n, digits);
            var copy = digits.Where(x => { if (x == 0) return false; return true; }).ToList();
            copy.AddRange(new[] { 4, 4, 9 });
            copy.Remove(4);
            copy.RemoveAt(0);
            copy.Add(copy.RemoveAll(x => x > 8));
            copy.Reverse();
            var seen = new HashSet<int>(copy);
            seen.Remove(7);
            var cells = new int[2];
            int i = 0;
            cells[i++] += seen.Add(7) && !seen.Add(4) ? 10 : 20;
            cells[i]--;
            digits.Clear();
            return copy.Concat(cells).Append(digits.Count).ToList();
        }

        public static Dictionary<string, long> Versions(string text)
        {
            var found = new Dictionary<string, long>();
            var pattern = @"(?<node>[A-Z]+)=(\d+)";
            for (var match = Regex.Match(text, pattern); match.Success; match = match.NextMatch())
                found[match.Groups["node"].Value] = long.Parse(match.Groups[1].ToString(), CultureInfo.InvariantCulture) + match.Index;
            return found;
        }

        public static string Positive(int n)
        {
            if (n < 0) throw new ArgumentException($"{n} is negative");
            else if (n == 0) return "zero"; else if (n == 1) return "one"; else if (n == 2) return "two";
            else if (n == 3) return "three"; else if (n == 4) return "four";
            string name = null;
            name ??= "many";
            return name;
        }
    }
}
