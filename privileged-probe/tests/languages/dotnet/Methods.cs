using System.Reflection.Metadata;
using System.Reflection.Metadata.Ecma335;
using System.Reflection.PortableExecutable;

// Lists the methods of a large and a small assembly, for a comparison with the probe's parser.
static class Methods {
    static string Name(MetadataReader reader, TypeDefinitionHandle handle) {
        var type = reader.GetTypeDefinition(handle);
        var (name, space) = (reader.GetString(type.Name), reader.GetString(type.Namespace));
        if (type.IsNested) return $"{Name(reader, type.GetDeclaringType())}+{name}";
        return space == "" ? name : $"{space}.{name}";
    }

    public static void Print() {
        foreach (var path in new[] { typeof(object), typeof(LinkedList<>) }.Select(type => type.Assembly.Location)) {
            using var file = new PEReader(File.OpenRead(path));
            var reader = file.GetMetadataReader();
            foreach (var handle in reader.MethodDefinitions) {
                var method = reader.GetMethodDefinition(handle);
                var name = $"{Name(reader, method.GetDeclaringType())}.{reader.GetString(method.Name)}";
                Console.WriteLine($"{path}\t{MetadataTokens.GetRowNumber(handle)}\t{name}");
            }
        }
    }
}
