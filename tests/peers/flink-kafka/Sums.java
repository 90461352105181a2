import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/** Kafka to keyed sums to Kafka, exactly once. The arguments are the brokers, the two topics and a folder for checkpoints. */
public class Sums {
    public static void main(String[] args) throws Exception {
        var config = new Configuration();
        config.setString("parallelism.default", "1");
        config.setString("pipeline.object-reuse", "true");
        config.setString("execution.checkpointing.interval", "1s");
        config.setString("execution.checkpointing.dir", "file://" + args[3]);
        config.setString("rest.bind-address", "127.0.0.1");
        config.setString("jobmanager.bind-host", "127.0.0.1");
        config.setString("taskmanager.bind-host", "127.0.0.1");
        var tables = TableEnvironment.create(config);
        tables.executeSql("""
            CREATE TABLE sold (category BIGINT NOT NULL, price BIGINT) WITH (
                'connector' = 'kafka', 'properties.bootstrap.servers' = '%s', 'topic' = '%s', 'format' = 'json',
                'scan.startup.mode' = 'earliest-offset', 'properties.isolation.level' = 'read_committed')
            """.formatted(args[0], args[1]));
        tables.executeSql("""
            CREATE TABLE averages (category BIGINT, auctions BIGINT, price BIGINT, PRIMARY KEY (category) NOT ENFORCED) WITH (
                'connector' = 'upsert-kafka', 'properties.bootstrap.servers' = '%s', 'topic' = '%s', 'key.format' = 'json',
                'value.format' = 'json', 'sink.delivery-guarantee' = 'exactly-once', 'sink.transactional-id-prefix' = 'flink',
                'properties.transaction.timeout.ms' = '600000', 'properties.compression.type' = 'lz4',
                'properties.linger.ms' = '5', 'properties.batch.size' = '1000000')
            """.formatted(args[0], args[2]));
        tables.executeSql("INSERT INTO averages SELECT category, COUNT(*), SUM(price) / COUNT(*) FROM sold GROUP BY category").await();
    }
}
