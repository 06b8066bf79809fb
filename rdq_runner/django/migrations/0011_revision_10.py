from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0010_revision_9"),)
    operations = (InstallSchema(10),)
