using System; using System.Linq; using System.Text; using System.Globalization; using System.Security.Cryptography;
public static class H {
    static readonly TimeZoneInfo Zone = TimeZoneInfo.FindSystemTimeZoneById("Europe/Berlin");
    public static DateTime Berlin(DateTime at) => TimeZoneInfo.ConvertTimeFromUtc(at, Zone);
    public static string Plain(string s) {
        var text = new StringBuilder();
        foreach (var c in s.Normalize(NormalizationForm.FormD)) {
            var category = CharUnicodeInfo.GetUnicodeCategory(c);
            if (category != UnicodeCategory.NonSpacingMark) text.Append(c);
        }
        return text.ToString().Normalize(NormalizationForm.FormC);
    }
    public static string Plain2(string s) => new string(s.Normalize(NormalizationForm.FormD)
        .Where(c => char.GetUnicodeCategory(c) != UnicodeCategory.NonSpacingMark).ToArray());
    public static string Host(string s) => Uri.TryCreate(s, UriKind.Absolute, out var uri) ? uri.Host : "none";
    public static int Minor(string s) { if (Version.TryParse(s, out Version v)) return v.Minor; return -7; }
    public static string Hash(string s) => Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(s)));
    public static int Look() { var l = new[] { "a", "bb", "cc" }.ToLookup(x => x.Length); var n = 0;
        foreach (var g in l) n += g.Key * g.Count(); return l.Contains(2) ? n + l[2].Count() + l[9].Count() : 0; }
}
