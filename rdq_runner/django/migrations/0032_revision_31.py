from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0031_revision_30"),)
    operations = (InstallSchema(31),)
